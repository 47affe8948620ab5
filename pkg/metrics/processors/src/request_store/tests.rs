//! Compares the series with the [`specification`], however the spans arrive.

mod examples;
mod generators;
mod specification;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use self::generators::{FLAGS, Generators, span_of, totals_of};
use self::specification::{Answer, Kind, Parent, TraceSpan, requests};

/// The seconds within which all spans arrive: the default of `wait`.
const WAIT: usize = 10;
const PUSHES_PER_SECOND: usize = 2;

const HTTP: Kind = Kind::Server {
    has_route: false,
    is_http: true,
};
const ROUTE: Kind = Kind::Server {
    has_route: true,
    is_http: true,
};
const RPC: Kind = Kind::Server {
    has_route: true,
    is_http: false,
};
const PLAIN: Kind = Kind::Server {
    has_route: false,
    is_http: false,
};
const POLL: Kind = Kind::Receive { has_link: false };
const RECEIPT: Kind = Kind::Receive { has_link: true };

/// The kinds of the spans of a trace. Most traces have only some of them, so that long chains of those are frequent.
const KINDS: [&[Kind]; 3] = [
    &[HTTP, ROUTE, RPC, PLAIN, Kind::Internal],
    &[Kind::Process, Kind::Process, POLL, RECEIPT, Kind::Internal],
    &[
        HTTP,
        ROUTE,
        RPC,
        Kind::Process,
        POLL,
        RECEIPT,
        Kind::Internal,
        Kind::Internal,
        Kind::Connect,
        Kind::Client,
        Kind::Producer,
    ],
];

/// A span, the number of its push, its place in that push, and its flags.
type Sent = (TraceSpan, usize, u8, u32);

#[derive(Clone, Copy, Debug)]
enum Event {
    Restart,
    /// The spans follow their traces after the next push.
    Resize(usize),
}

prop_compose! {
    fn sent_span(kinds: &'static [Kind])(
        (kind, parent) in (select(kinds), any::<Index>()),
        (is_local, is_excluded) in (prop::bool::weighted(0.85), prop::bool::weighted(0.1)),
        answer in select(&[Answer::Success, Answer::Success, Answer::Success, Answer::Failure, Answer::Failure, Answer::Refusal, Answer::Upgrade, Answer::FailedByRule, Answer::Excused]),
        (weight, start_ms, duration_ms) in (1..3_u8, 0..4_u64, 2..5_u64),
        (push, place, flags) in (0..WAIT * PUSHES_PER_SECOND, any::<u8>(), select(&FLAGS)),
    ) -> (Sent, Index, bool) {
        let answer = match (answer, kind) {
            (Answer::Failure, _) | (_, HTTP | ROUTE) | (Answer::Refusal | Answer::FailedByRule | Answer::Excused, RPC | PLAIN) => answer,
            _ => Answer::Success,
        };
        let span = TraceSpan { answer, is_excluded, weight, start_ms, duration_ms, ..span(kind, Parent::None) };
        ((span, push, place, flags), parent, is_local)
    }
}

fn trace() -> impl Strategy<Value = Vec<Sent>> {
    let spans = select(&KINDS).prop_flat_map(|kinds| prop::collection::vec(sent_span(kinds), 1..9));
    let missing = [None, Some(false), Some(true)].map(|is_remote| Parent::Missing { is_remote });
    let first_parent = select([&[Parent::None; 3][..], &missing].concat());
    (spans, first_parent, 1..=WAIT * PUSHES_PER_SECOND).prop_map(|(spans, first_parent, pushes)| {
        let mut trace = Vec::<Sent>::new();
        for (index, (mut sent, parent, is_local)) in spans.into_iter().enumerate() {
            let (span, push, ..) = &mut sent;
            // Spans often share a push, and the first and the last can be the whole wait apart.
            *push = *push % pushes * (WAIT * PUSHES_PER_SECOND / pushes);
            span.name = format!("{}{index}", span.name);
            span.parent = first_parent;
            if index > 0 {
                let parent = index - 1 - parent.index(index.min(3));
                span.parent = Parent::Span(parent);
                span.service = match (trace[parent].0.service, is_local) {
                    ("web", true) | ("api", false) => "web",
                    _ => "api",
                };
            }
            trace.push(sent);
        }
        trace
    })
}

fn events() -> impl Strategy<Value = Vec<(usize, Event)>> {
    let event = prop_oneof![Just(Event::Restart), (1..=3_usize).prop_map(Event::Resize)];
    prop::collection::vec((0..WAIT * PUSHES_PER_SECOND, event), 0..4)
}

fn span(kind: Kind, parent: Parent) -> TraceSpan {
    let has_route = matches!(
        kind,
        Kind::Server {
            has_route: true,
            ..
        }
    );
    TraceSpan {
        service: "web",
        name: if has_route { "GET /" } else { "work" }.to_owned(),
        kind,
        parent,
        answer: Answer::Success,
        is_excluded: false,
        weight: 1,
        start_ms: 0,
        duration_ms: 1,
    }
}

fn deliver(generators: &mut Generators, traces: &[Vec<Sent>], events: &[(usize, Event)]) {
    for push in 0..WAIT * PUSHES_PER_SECOND {
        for (_, event) in events.iter().filter(|(at, _)| *at == push) {
            match event {
                Event::Restart => generators.restart(),
                Event::Resize(owners) => generators.resize(*owners),
            }
        }
        let mut spans = Vec::new();
        for (trace, sent) in (1..).zip(traces) {
            let due = sent.iter().enumerate().filter(|(_, it)| it.1 == push);
            spans.extend(due.map(|(index, (span, _, place, flags))| {
                (*place, span_of(trace, index, span, *flags))
            }));
        }
        spans.sort_by_key(|(place, _)| *place);
        generators.push(&Vec::from_iter(spans.into_iter().map(|(_, span)| span)));
        generators.transfer();
        generators.wait(u64::from(push % PUSHES_PER_SECOND == 1));
    }
    generators.wait(WAIT as u64);
}

fn requests_of(traces: &[Vec<Sent>]) -> Vec<Option<specification::Request>> {
    let of_trace = |sent: &Vec<Sent>| requests(&Vec::from_iter(sent.iter().map(|it| it.0.clone())));
    traces.iter().flat_map(of_trace).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(90), ..ProptestConfig::default() })]

    #[test]
    fn forall_orders_batches_flags_nodes_and_restarts_the_requests_are_those_of_the_specification(
        traces in prop::collection::vec(trace(), 1..8),
        events in events(),
    ) {
        let (mut generators, want) = (Generators::new(), requests_of(&traces));
        deliver(&mut generators, &traces, &events);
        prop_assert_eq!(generators.totals(), totals_of(want.iter().flatten().cloned()));
        if events.is_empty() {
            let counted = want.iter().flatten().count();
            prop_assert_eq!(generators.ledger(), [counted, want.len() - counted].map(|it| it as u64));
        }
        generators.wait(140);
        prop_assert!(generators.stores.iter().all(|it| it.items() == 0 && it.size() == 0));
    }

    /// Without its parent, only its flags tell a job from a step, so they are right here. The tenant excludes
    /// and excuses nothing.
    #[test]
    fn forall_sizes_of_the_store_a_failed_trace_has_a_failed_request(mut trace in trace(), room in 0..4_usize) {
        for index in 0..trace.len() {
            let span = trace[index].0.clone();
            let is_remote = matches!(span.parent, Parent::Span(it) if trace[it].0.service != span.service || trace[it].0.kind == Kind::Producer);
            (trace[index].0.is_excluded, trace[index].3) = (false, FLAGS[1 + usize::from(is_remote)]);
            if span.answer == Answer::Excused {
                trace[index].0.answer = Answer::Refusal;
            }
        }
        let (mut generators, traces) = (Generators::new(), [trace]);
        generators.rules().max_spans = room;
        deliver(&mut generators, &traces, &[]);
        let has_failed = requests_of(&traces).iter().flatten().any(|it| it.is_failed);
        prop_assert!(generators.counts()[1] > 0 || !has_failed);
    }

    #[test]
    fn forall_late_outer_spans_a_request_counts_once_and_has_their_failures(
        innermost in select(&[HTTP, ROUTE, RPC]),
        outer in prop::collection::vec((select(&[HTTP, ROUTE, Kind::Internal]), any::<bool>(), 0..40_u64, 0..3), 1..4),
    ) {
        let mut generators = Generators::new();
        let parent = |depth: usize| if depth == outer.len() { Parent::None } else { Parent::Span(depth + 1) };
        generators.push(&[span_of(1, 0, &span(innermost, parent(0)), 0)]);
        generators.wait(WAIT as u64);
        prop_assert_eq!(generators.counts(), [1, 0]);
        for (depth, (kind, is_failed, seconds, event)) in (1..).zip(outer.clone()) {
            generators.wait(seconds);
            match event {
                1 => generators.restart(),
                2 => generators.resize(depth % 2 + 1),
                _ => {}
            }
            generators.transfer();
            let answer = if is_failed && kind != Kind::Internal { Answer::Failure } else { Answer::Success };
            generators.push(&[span_of(1, depth, &TraceSpan { answer, ..span(kind, parent(depth)) }, 0)]);
        }
        generators.wait(WAIT as u64);
        let has_failed = outer.iter().any(|(kind, is_failed, ..)| *is_failed && *kind != Kind::Internal);
        prop_assert_eq!(generators.counts(), [1, has_failed.into()]);
    }
}
