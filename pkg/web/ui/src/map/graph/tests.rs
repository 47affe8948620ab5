use super::*;

fn call(client: &str, server: &str, errors: f64) -> EdgeSummary {
    EdgeSummary {
        client: client.to_owned(),
        server: server.to_owned(),
        requests: requests(errors),
        ..EdgeSummary::default()
    }
}

fn requests(errors: f64) -> RequestStats {
    RequestStats {
        per_second: 1.0,
        errors_per_second: errors,
        p95_seconds: Some(0.3),
        ..RequestStats::default()
    }
}

fn service(name: &str, errors: f64) -> ServiceSummary {
    ServiceSummary {
        name: name.to_owned(),
        requests: requests(errors),
        ..ServiceSummary::default()
    }
}

#[test]
fn focus_keeps_a_service_and_its_neighbors() {
    let response = ServicesResponse {
        services: ["a", "b", "cart", "cart-db", "d"]
            .map(|name| service(name, 0.0))
            .to_vec(),
        // `lost` is in no service of the answer, because the history has a limit.
        edges: vec![
            call("a", "b", 0.0),
            call("b", "cart", 0.0),
            call("cart", "cart-db", 0.0),
            call("lost", "cart", 0.0),
            call("b", "d", 0.0),
        ],
        period_seconds: 60.0,
        ..ServicesResponse::default()
    };
    let cases = [
        ("cart", 1, vec!["b", "cart", "cart-db", "lost"], 3),
        // No service has that name, two contain it.
        ("CART", 2, vec!["b", "cart", "cart-db", "lost"], 3),
        ("d", 1, vec!["b", "d"], 1),
        ("nobody", 0, vec![], 0),
    ];
    for (focus, found, nodes, edges) in cases {
        let mut graph = Graph::of(&response);
        assert_eq!(graph.focus(focus), found, "{focus}");
        let kept: Vec<&str> = graph.nodes.iter().map(|node| node.name).collect();
        assert_eq!(kept, nodes, "{focus}");
        assert_eq!(graph.edges.len(), edges, "{focus}");
        for edge in &graph.edges {
            assert_eq!(graph.nodes[edge.ends.0].name, edge.summary.client);
            assert_eq!(graph.nodes[edge.ends.1].name, edge.summary.server);
        }
    }
}
