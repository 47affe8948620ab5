//! Reads the series and the counters of a simulated generator, and checks that they agree.

use super::*;

impl Node {
    /// Returns the results of its incarnations.
    pub(crate) fn take_ended(&self) -> BTreeMap<span_audit::NodeIncarnation, Ended> {
        std::mem::take(&mut *self.0.ended.lock())
    }

    pub(super) fn ended(&self, process: Process) {
        process.connections.kill();
        process.tasks.kill();
        let counted = self.scrape(&process.generator);
        let counted = counted.since(&process.base);
        let ended = Ended {
            collected: process.collected.lock().since(&process.base),
            duplicates: self.check_ledger(&process, counted.spans.values().sum()),
            counted,
            rejected: metrics_of(
                &process.registry,
                "spanmill_generator_node_pushes_refused_total",
            ),
        };
        let process = (Arc::clone(&self.0.name), process.incarnation);
        self.0.ended.lock().insert(process, ended);
    }

    /// Checks that each received span is counted, discarded or waiting. Returns the number of
    /// deduplicated spans.
    fn check_ledger(&self, process: &Process, in_series: u64) -> u64 {
        let sum = |name: &str, part: &str| {
            let all = metrics_of(&process.registry, &format!("spanmill_generator_{name}"));
            let fits = all.iter().filter(|(labels, _)| labels.contains(part));
            fits.map(|(_, value)| value).sum::<u64>()
        };
        let received = sum("spans_received_total", TENANT);
        let of_all = sum("spans_discarded_total", "\"all\"");
        let graphs = "processor_service_graphs";
        let taken_over = sum(&format!("{graphs}_spans_taken_over_total"), TENANT);
        let waiting = sum(&format!("{graphs}_waiting_spans"), TENANT);
        for (processor, taken_over, waiting) in [
            ("\"span-metrics\"", 0, 0),
            ("\"service-graphs\"", taken_over, waiting),
        ] {
            let counted = sum("spans_counted_total", processor);
            let discarded = sum("spans_discarded_total", processor) + of_all;
            if received + taken_over != counted + discarded + waiting {
                self.0.world.violation(format!(
                    "{}, {processor}: received {received}, taken over {taken_over}, counted {counted}, discarded {discarded}, waiting {waiting}",
                    self.0.name
                ));
            }
        }
        let counted = sum("spans_counted_total", "\"span-metrics\"");
        if counted != in_series {
            self.0.world.violation(format!(
                "{}: counted {counted}, in series {in_series}",
                self.0.name
            ));
        }
        sum("spans_discarded_total", "\"duplicate\"")
    }

    /// Returns the counts that the node exports to a scraper.
    pub(super) fn scrape(&self, generator: &Generator) -> Series {
        let tenancy = Tenancy {
            multitenancy_enabled: true,
        };
        let routes = node::scrape_endpoint::routes(generator.clone(), tenancy, self.0.address, "");
        let request = Request::get(format!("/metrics/generated?tenant={}", tenant()))
            .header("X-Scope-OrgID", TENANT)
            .body(Body::empty());
        // The scrape runs on its own thread. This one blocks meanwhile, so that the virtual time
        // does not advance.
        let text = std::thread::scope(|scope| {
            let scraping = scope.spawn(|| {
                let mut runtime = tokio::runtime::Builder::new_current_thread();
                let runtime = runtime.enable_time().build();
                runtime.unwrap().block_on(async {
                    let response = routes.oneshot(request.unwrap()).await.unwrap();
                    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
                    String::from_utf8(body.to_vec()).unwrap()
                })
            });
            scraping.join().unwrap()
        });
        let mut series = Series::default();
        for line in text.lines() {
            let spans = line.strip_prefix("traces_spanmetrics_calls_total{");
            let pairs = line.strip_prefix("traces_service_graph_request_total{");
            let (counts, labels, key) = match (spans, pairs) {
                (Some(labels), _) => (&mut series.spans, labels, "span_name=\"t"),
                (None, Some(labels)) => (&mut series.pairs, labels, "call=\""),
                (None, None) => continue,
            };
            let (labels, value) = labels.split_once("} ").unwrap();
            let (_, key) = labels.split_once(key).unwrap();
            let (key, _) = key.split_once('"').unwrap();
            let value: f64 = value.split(' ').next().unwrap().parse().unwrap();
            *counts.entry(key.parse().unwrap()).or_default() += value as u64;
        }
        series
    }
}
