//! Queries skip blocks that cannot change their result.

use traceql::NeededValues;

use super::*;

#[test]
fn blocks_without_the_needed_value_are_not_loaded() {
    struct Named(CollectRows);

    impl Evaluation for Named {
        type Part = Vec<Vec<Row>>;

        fn projection(&self) -> &Projection {
            self.0.projection()
        }

        fn needed_values(&self) -> NeededValues {
            NeededValues::of(&query_syntax::parse("{ span.region = `b` }").unwrap())
        }

        fn start(&self) -> Self::Part {
            Vec::new()
        }

        fn add(&self, part: &mut Self::Part, spans: &SpanColumns) -> Result<(), EvaluationError> {
            self.0.add(part, spans)
        }

        fn merge(&self, part: &mut Self::Part, other: Self::Part) -> Result<(), EvaluationError> {
            self.0.merge(part, other)
        }
    }

    let store = Store::with_pushes(&traces(&["a", "b", "c"]), 0b111);
    let outcome = runner().run(&Named(CollectRows(everything())), &store.scope());
    assert_eq!(names(&outcome.unwrap().part), [text("b")]);
}

#[test]
fn older_blocks_are_not_loaded_once_there_are_enough_traces() {
    struct Newest(CollectRows);

    impl Evaluation for Newest {
        type Part = Vec<Vec<Row>>;

        fn projection(&self) -> &Projection {
            self.0.projection()
        }

        fn start(&self) -> Self::Part {
            Vec::new()
        }

        fn add(&self, part: &mut Self::Part, spans: &SpanColumns) -> Result<(), EvaluationError> {
            self.0.add(part, spans)
        }

        fn merge(&self, part: &mut Self::Part, other: Self::Part) -> Result<(), EvaluationError> {
            self.0.merge(part, other)
        }

        fn useful_from_ns(&self, part: &Self::Part) -> u64 {
            part.iter()
                .flatten()
                .map(|row| row.start_ns)
                .min()
                .unwrap_or(0)
        }
    }

    let store = Store::with_pushes(&traces(&["a", "b", "c"]), 0b011);
    let runner = QueryRunner::new(&QueryConfig {
        threads: 1,
        ..QueryConfig::default()
    });
    let outcome = runner.run(&Newest(CollectRows(everything())), &store.scope());
    assert_eq!(names(&outcome.unwrap().part), [text("c")]);
}
