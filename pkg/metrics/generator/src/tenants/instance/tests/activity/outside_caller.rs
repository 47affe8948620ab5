//! The node for requests from outside.

use super::*;

#[test]
fn service_named_user_is_not_the_caller_from_outside() {
    for (name, caller) in [("user", "user (outside)"), ("users", "user")] {
        let tenant = Tenant::new(ActivityMemory::default());
        let span = |id: u8, kind, attributes: &[(&str, &str)]| Span {
            trace_id: vec![1; 16],
            span_id: vec![id; 8],
            parent_span_id: vec![id - 1; if id == 1 { 0 } else { 8 }],
            name: "get".to_owned(),
            kind,
            start_time_unix_nano: NOW - SECOND,
            end_time_unix_nano: NOW,
            attributes: key_values(attributes),
            ..Span::default()
        };
        let to_mail = span(4, CLIENT, &[("peer.service", "mail")]);
        let push = push_of([
            ("front", vec![span(1, SERVER, &[]), span(2, CLIENT, &[])]),
            (name, vec![span(3, SERVER, &[]), to_mail]),
        ]);
        tenant.instance.push(&push).unwrap();
        for _ in 0..3 {
            tenant.wait(15);
            tenant.instance.collect(CollectionKind::Periodic);
        }
        let report = tenant.instance.activity(None);
        let mut edges = Vec::from_iter(report.edges.iter().map(|it| (&*it.client, &*it.server)));
        edges.sort_unstable_by_key(|(_, server)| *server);
        assert_eq!(edges, [(caller, "front"), (name, "mail"), ("front", name)]);
        let kind = |name| {
            report
                .services
                .iter()
                .find(|it| it.name == name)
                .unwrap()
                .kind
        };
        assert_eq!(
            [name, caller].map(kind),
            [NodeKind::Service, NodeKind::External]
        );
    }
}
