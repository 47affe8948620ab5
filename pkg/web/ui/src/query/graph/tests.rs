use super::*;

fn series(service: &str, values: &[f64]) -> Series {
    Series {
        labels: vec![("resource.service.name".to_owned(), service.to_owned())],
        samples: (1..)
            .map(|at| at * 1_000)
            .zip(values.iter().copied())
            .collect(),
        ..Series::default()
    }
}

fn graph(series: Vec<Series>) -> Graph {
    Graph {
        series,
        period_ms: (1_000, 5_000),
        step_ms: 1_000,
        unit: Unit::Seconds,
    }
}

fn rendered(graph: &Graph) -> String {
    render(&Frame::default(), &Request::default(), graph).into_string()
}

#[test]
fn chart_and_table_have_the_largest_series_first_in_the_same_colors() {
    let graph = graph(vec![
        series("<cart>", &[0.1; 5]),
        series("orders", &[0.2, 0.4, 0.3, 0.2, 0.1]),
    ]);
    let page = rendered(&graph);
    assert!(
        page.contains("c0\" data-series=\"0\" d=\"M0.0 100.0h0L250.0 0.0L500.0 50.0"),
        "{page}"
    );
    let rows: Vec<_> = page.split("<tr").skip(2).collect();
    assert!(
        rows[0].contains("orders") && rows[0].contains("swatch c0"),
        "{page}"
    );
    assert!(
        rows[0].contains("100 ms") && rows[0].contains("240 ms") && rows[0].contains("400 ms"),
        "{page}"
    );
    assert!(
        rows[1].contains("&lt;cart&gt;") && rows[1].contains("swatch c1"),
        "{page}"
    );
}

#[test]
fn gaps_break_a_line_and_numbers_that_are_none_are_left_out() {
    let axes = Axes {
        period_ms: (0, 10_000),
        bottom: -1.0,
        top: 1.0,
    };
    let samples = [
        (0, 1.0),
        (1_000, f64::NAN),
        (2_000, 0.0),
        (5_000, -1.0),
        (6_000, f64::INFINITY),
    ];
    assert_eq!(
        axes.line(&samples, 1_000),
        "M0.0 0.0h0M200.0 100.0h0M500.0 200.0h0"
    );
    assert_eq!(axes.line(&[], 1_000), "");
}

#[test]
fn long_series_keep_their_peaks() {
    let samples: Vec<_> = (0..5_000).map(|at| (at, f64::from(at == 1_234))).collect();
    let axes = Axes {
        period_ms: (0, 5_000),
        bottom: 0.0,
        top: 1.0,
    };
    let line = axes.line(&samples, 1);
    assert_eq!(line.matches(['L', 'M']).count(), MAX_POINTS);
    assert_eq!(
        (line.matches('M').count(), line.matches(" 0.0").count()),
        (1, 1),
        "{line}"
    );
}

#[test]
fn values_without_a_course_are_only_a_table() {
    let graph = graph(vec![series("cart", &[0.25])]);
    let page = rendered(&graph);
    assert!(!page.contains("<svg") && page.contains("250 ms"), "{page}");
    assert!(rendered(&Graph::default()).contains("No span matches"));
}

#[test]
fn exemplars_link_to_their_trace() {
    let mut cart = series("cart", &[0.1, 0.4]);
    cart.exemplars.push(Exemplar {
        trace_id: "abc".to_owned(),
        time_ms: 3_000,
        value: 0.2,
    });
    let page = rendered(&graph(vec![cart]));
    assert!(
        page.contains("href=\"/trace?id=abc\" aria-label=\"Trace with 200 ms\""),
        "{page}"
    );
    assert!(
        page.contains("cx=\"50.0%\" cy=\"50.0%\" r=\"3.5\""),
        "{page}"
    );
}
