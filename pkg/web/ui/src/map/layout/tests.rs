use super::*;

/// Calls among `nodes` nodes, different for each seed, with cycles and loops.
fn random_calls(seed: u64, nodes: usize, calls: usize) -> Vec<(usize, usize)> {
    let mut state = seed;
    let mut below = |limit: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit
    };
    (0..calls).map(|_| (below(nodes), below(nodes))).collect()
}

fn layout(nodes: usize, edges: &[(usize, usize)]) -> Layout {
    super::layout(&vec![NODE.width; nodes], edges).unwrap()
}

fn are_apart(one: Point, other: Point, size: Size) -> bool {
    (one.x - other.x).abs() >= size.width || (one.y - other.y).abs() >= size.height
}

#[test]
fn nothing_overlaps_forall_graphs() {
    for seed in 0..60 {
        let nodes = 2 + seed as usize;
        let edges = random_calls(seed, nodes, nodes * 2);
        let layout = layout(nodes, &edges);
        for (place, one) in layout.nodes.iter().enumerate() {
            assert!(one.x >= 0 && one.x + NODE.width <= layout.size.width);
            assert!(one.y >= 0 && one.y + NODE.height <= layout.size.height);
            for other in &layout.nodes[..place] {
                assert!(
                    are_apart(*one, *other, NODE),
                    "seed {seed}: {one:?} {other:?}"
                );
            }
        }
        // An edge that passes a column passes between its nodes.
        let stops = layout.routes.iter().flat_map(|route| &route.stops);
        for (from, to) in stops.filter(|(from, to)| from != to) {
            let left = from.x.min(to.x);
            let mut column = layout.nodes.iter().filter(|node| node.x == left);
            let is_clear = |node: &Point| !(node.y..=node.y + NODE.height).contains(&from.y);
            assert!(column.all(is_clear), "seed {seed}: {from:?}");
        }
        let labels: Vec<Point> = layout
            .routes
            .iter()
            .filter_map(|route| route.label)
            .collect();
        for (place, one) in labels.iter().enumerate() {
            for other in &labels[..place] {
                assert!(
                    are_apart(*one, *other, LABEL),
                    "seed {seed}: {one:?} {other:?}"
                );
            }
        }
    }
}

#[test]
fn callers_are_left_and_databases_right() {
    // 0 calls 1 and 2, 1 calls 2, and 2 calls the databases 3 and 4.
    let layout = layout(5, &[(0, 1), (0, 2), (1, 2), (2, 3), (2, 4)]);
    let x: Vec<i32> = layout.nodes.iter().map(|node| node.x).collect();
    assert!(x[0] < x[1] && x[1] < x[2] && x[2] < x[3], "{x:?}");
    assert_eq!(x[3], x[4]);
}

#[test]
fn an_edge_of_a_cycle_goes_back_to_its_caller() {
    let edges = [(0, 1), (1, 2), (2, 0), (3, 0)];
    let layout = layout(4, &edges);
    for ((from, to), route) in edges.iter().zip(&layout.routes) {
        let (start, end) = (route.stops[0].0, route.stops.last().unwrap().1);
        let touches = |node: Point, point: Point| {
            [node.x, node.x + NODE.width].contains(&point.x)
                && (node.y..=node.y + NODE.height).contains(&point.y)
        };
        assert!(touches(layout.nodes[*from], start), "{from} to {to}");
        assert!(touches(layout.nodes[*to], end), "{from} to {to}");
    }
    assert_eq!(layout.nodes.iter().filter(|node| node.x == 0).count(), 1);
}

#[test]
fn few_edges_cross() {
    // Two fans in an order that crosses if nothing is done about it.
    let edges = [(0, 5), (0, 3), (1, 4), (1, 2), (6, 0), (6, 1)];
    let layered = layer_assignment::layered(7, &edges).unwrap();
    let order = crossing_reduction::ordered(&layered).unwrap();
    let last: Vec<usize> = order[2].iter().map(|node| node % 2).collect();
    assert!(last == [1, 1, 0, 0] || last == [0, 0, 1, 1], "{order:?}");
}

#[test]
fn large_maps_are_no_towers() {
    // One service that calls 200 others.
    let edges: Vec<(usize, usize)> = (1..=200).map(|called| (0, called)).collect();
    let size = layout(201, &edges).size;
    assert!(size.height < size.width * 2, "{size:?}");
}

#[test]
fn long_edges_need_memory_before_they_are_laid_out() {
    let scheduler = scheduler::Scheduler::new(scheduler::SchedulerConfig {
        memory: (2_usize << 20).into(),
        ..Default::default()
    });
    let fits = |edges: &[(usize, usize)]| {
        let work = || layer_assignment::layered(200, edges).is_ok();
        scheduler.run_here("a", scheduler::JobClass::REQUEST, work)
    };
    let mut edges: Vec<_> = (1..200).map(|node| (node - 1, node)).collect();
    assert_eq!(fits(&edges), Ok(true));
    edges.extend((2..200).map(|node| (0, node)));
    assert_eq!(fits(&edges), Ok(false));
}
