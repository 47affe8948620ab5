//! The syntax tree of a query.

use crate::value::Value;

/// A parsed query.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The kind of the query, with its parts.
    pub body: Body,
    /// The hints of `with(...)`.
    pub hints: Vec<Hint>,
}

/// The kind of a query: a search for spans, or values over time.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// Spans, for a search.
    Spans(Pipeline),
    /// Values over time.
    Metrics(MetricsExpr),
}

/// Stages that select spans of each trace, one after the other.
#[derive(Clone, Debug, PartialEq)]
pub struct Pipeline {
    /// The spans that the query starts with.
    pub spansets: SpansetExpr,
    /// The stages after it.
    pub stages: Vec<Stage>,
}

/// Selects spans of a trace.
#[derive(Clone, Debug, PartialEq)]
pub enum SpansetExpr {
    /// The spans for which the expression is true: `{ ... }`.
    Filter(Expr),
    /// The spans that remain after stages in parentheses: `({ ... } | count() > 2)`. Its groups end there.
    Pipeline(Box<Pipeline>),
    /// The spans of two sets, combined by an operator.
    Combined {
        /// The operator.
        operator: SpansetOperator,
        /// The left side.
        left: Box<SpansetExpr>,
        /// The right side.
        right: Box<SpansetExpr>,
    },
}

/// An operator between two sets of spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpansetOperator {
    /// `&&`: the spans of both sides, if both have some.
    And,
    /// `||`: the spans of both sides.
    Or,
    /// Selects spans by their position in the trace.
    Structural {
        /// How a span of the right side is related to one of the left side.
        relation: Relation,
        /// Which spans are returned.
        selection: RelationSelection,
    },
}

/// How a span of the right side is related to one of the left side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// `>`: it is a child.
    Child,
    /// `>>`: it is a descendant.
    Descendant,
    /// `<`: it is the parent.
    Parent,
    /// `<<`: it is an ancestor.
    Ancestor,
    /// `~`: it has the same parent.
    Sibling,
}

/// Which spans a structural operator returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelationSelection {
    /// Spans of the right side that are related to one of the left side: `>`.
    Related,
    /// Spans of the right side that are not: `!>`.
    NotRelated,
    /// The spans of both sides that are related: `&>`.
    BothSides,
}

/// A stage after the first spansets.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// Selects among the spans that are left.
    Spansets(SpansetExpr),
    /// `by(...)`: splits the spans of a trace into groups.
    GroupBy(Expr),
    /// `coalesce()`: joins the groups again.
    Coalesce,
    /// `select(...)`: adds attributes to the spans of a search.
    Select(Vec<Attribute>),
    /// Keeps or drops all spans of a trace or group by a calculated value, as in `count() > 2`.
    ScalarFilter {
        /// The calculated value.
        aggregate: Aggregate,
        /// A comparison.
        operator: BinaryOperator,
        /// A number or duration.
        value: Value,
    },
}

/// A value that is calculated over the spans of a trace or group.
#[derive(Clone, Debug, PartialEq)]
pub enum Aggregate {
    /// The number of spans.
    Count,
    /// The average.
    Avg(Expr),
    /// The smallest value.
    Min(Expr),
    /// The largest value.
    Max(Expr),
    /// The sum.
    Sum(Expr),
}

/// An expression over the fields of one span.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A constant.
    Literal(Value),
    /// An attribute or intrinsic.
    Attribute(Attribute),
    /// `!x` or `-x`.
    Unary {
        /// The operator.
        operator: UnaryOperator,
        /// The operand.
        operand: Box<Expr>,
    },
    /// A comparison, a calculation, `&&` or `||`.
    Binary {
        /// The operator.
        operator: BinaryOperator,
        /// The left operand.
        left: Box<Expr>,
        /// The right operand.
        right: Box<Expr>,
    },
}

/// An operator with one operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnaryOperator {
    /// `!`
    Not,
    /// `-`
    Negate,
}

/// An operator with two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BinaryOperator {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `=~`, for the whole string.
    Matches,
    /// `!~`, for the whole string.
    NotMatches,
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Modulo,
    /// `^`
    Power,
    /// `&&`
    And,
    /// `||`
    Or,
}

/// A field of a span, with its text in the query, which is also its label in results.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attribute {
    /// The text in the query.
    pub text: String,
    /// The field.
    pub field: Field,
}

/// A field of a span.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    /// `.key`: the first scope that has the attribute: span, resource, event, link, instrumentation.
    AnyScope(String),
    /// `span.key`, `resource.key` and so on.
    Scoped(Scope, String),
    /// A field that is not an attribute.
    Intrinsic(Intrinsic),
}

/// The part of a span that has an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// The span itself.
    Span,
    /// What emitted the span.
    Resource,
    /// An event of the span.
    Event,
    /// A link of the span.
    Link,
    /// The instrumentation library.
    Instrumentation,
}

/// A field of a span that is not an attribute. Two spellings can mean the same field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Intrinsic {
    /// `name`, `span:name`
    Name,
    /// `status`, `span:status`
    Status,
    /// `statusMessage`, `span:statusMessage`
    StatusMessage,
    /// `kind`, `span:kind`
    Kind,
    /// `duration`, `span:duration`
    Duration,
    /// `span:id`
    SpanId,
    /// `span:parentID`
    ParentId,
    /// `span:childCount`
    ChildCount,
    /// `rootName`, `trace:rootName`
    RootName,
    /// `rootServiceName`, `trace:rootService`
    RootServiceName,
    /// `traceDuration`, `trace:duration`
    TraceDuration,
    /// `trace:id`
    TraceId,
    /// `nestedSetLeft`
    NestedSetLeft,
    /// `nestedSetRight`
    NestedSetRight,
    /// `nestedSetParent`
    NestedSetParent,
    /// `event:name`
    EventName,
    /// `event:timeSinceStart`
    EventTimeSinceStart,
    /// `link:traceID`
    LinkTraceId,
    /// `link:spanID`
    LinkSpanId,
    /// `instrumentation:name`
    InstrumentationName,
    /// `instrumentation:version`
    InstrumentationVersion,
}

/// Values over time, calculated from one or several queries.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricsExpr {
    /// One query: `{ ... } | rate()`.
    Query(MetricsQuery),
    /// A constant.
    Number(f64),
    /// A calculation, as in `(a) / (b)`, or a comparison, which keeps the samples for which it is
    /// true.
    Binary {
        /// The operator.
        operator: BinaryOperator,
        /// The left operand.
        left: Box<MetricsExpr>,
        /// The right operand.
        right: Box<MetricsExpr>,
    },
    /// `topk(n)` or `bottomk(n)`: for each timestamp, the series with the largest or smallest values.
    Top {
        /// The series to choose from.
        series: Box<MetricsExpr>,
        /// The number of series.
        count: usize,
        /// Whether the smallest values are chosen.
        is_bottom: bool,
    },
}

/// Selects spans and calculates values over time from them.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricsQuery {
    /// Selects the spans.
    pub spans: Pipeline,
    /// What is calculated.
    pub function: Function,
    /// The fields whose values distinguish the series.
    pub by: Vec<Attribute>,
}

/// A function that calculates values over time.
#[derive(Clone, Debug, PartialEq)]
pub enum Function {
    /// Spans per second.
    Rate,
    /// Number of spans.
    CountOverTime,
    /// The smallest value of a field.
    MinOverTime(Attribute),
    /// The largest value of a field.
    MaxOverTime(Attribute),
    /// The average of a field.
    AvgOverTime(Attribute),
    /// The sum of a field.
    SumOverTime(Attribute),
    /// Quantiles of a field.
    QuantileOverTime(Attribute, Vec<f64>),
    /// The number of spans by value of a field, in buckets that double.
    HistogramOverTime(Attribute),
    /// Compares the attributes of selected spans with those of the others.
    Compare {
        /// Selects spans.
        selection: Expr,
        /// The number of values for each attribute.
        top: usize,
        /// If present, only spans that start after the first and until the second time are selected,
        /// in nanoseconds since 1970.
        period: Option<(u64, u64)>,
    },
}

/// A hint of `with(name=value)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Hint {
    /// The name.
    pub name: String,
    /// The value.
    pub value: Value,
}

impl BinaryOperator {
    /// Returns whether it is one of `=`, `!=`, `<`, `<=`, `>` and `>=`.
    #[inline]
    pub fn is_comparison(self) -> bool {
        use BinaryOperator::*;
        matches!(
            self,
            Equal | NotEqual | Less | LessOrEqual | Greater | GreaterOrEqual
        )
    }

    /// Returns whether it is `=~` or `!~`.
    #[inline]
    pub fn is_match(self) -> bool {
        matches!(self, Self::Matches | Self::NotMatches)
    }
}

impl Function {
    /// Returns whether each series has a label for its bucket or quantile.
    #[inline]
    pub fn has_buckets(&self) -> bool {
        matches!(
            self,
            Self::QuantileOverTime(..) | Self::HistogramOverTime(_)
        )
    }

    /// Returns the field whose values are measured.
    #[inline]
    pub fn field(&self) -> Option<&Field> {
        match self {
            Self::Rate | Self::CountOverTime | Self::Compare { .. } => None,
            Self::MinOverTime(attribute)
            | Self::MaxOverTime(attribute)
            | Self::SumOverTime(attribute)
            | Self::AvgOverTime(attribute)
            | Self::QuantileOverTime(attribute, _)
            | Self::HistogramOverTime(attribute) => Some(&attribute.field),
        }
    }

    /// Returns whether results are in seconds. Only `duration` is, except for quantiles and histograms.
    #[inline]
    pub fn is_in_seconds(&self) -> bool {
        use Intrinsic::{Duration, EventTimeSinceStart, TraceDuration};
        match self.field() {
            Some(Field::Intrinsic(Duration)) => true,
            Some(Field::Intrinsic(TraceDuration | EventTimeSinceStart)) => self.has_buckets(),
            _ => false,
        }
    }
}
