//! The columns that fields are calculated from.

use query_syntax::ast::{Field, Intrinsic, Scope};

use crate::columns::{ColumnKey, Projection};
use crate::eval::program::Program;

/// Adds the fields that a program reads.
pub(crate) fn project_program(program: &Program, projection: &mut Projection) {
    program.root.visit_fields(&mut |index| {
        if let Some(field) = program.fields.get(index) {
            project_field(field, projection);
        }
    });
    projection.has_span_ids |= program.root.reads_parents();
}

/// Adds what a field is calculated from.
pub(crate) fn project_field(field: &Field, projection: &mut Projection) {
    let mut column = |key| {
        projection.columns.insert(key);
    };
    let service = || ColumnKey::Attribute(Scope::Resource, "service.name".into());
    match field {
        Field::AnyScope(key) => {
            for scope in Scope::ALL {
                column(ColumnKey::Attribute(scope, key.as_str().into()));
            }
        }
        Field::Scoped(scope, key) => column(ColumnKey::Attribute(*scope, key.as_str().into())),
        Field::Intrinsic(intrinsic) => match intrinsic {
            Intrinsic::Name => column(ColumnKey::Name),
            Intrinsic::Status => column(ColumnKey::Status),
            Intrinsic::StatusMessage => column(ColumnKey::StatusMessage),
            Intrinsic::Kind => column(ColumnKey::Kind),
            Intrinsic::EventName => column(ColumnKey::EventName),
            Intrinsic::EventTimeSinceStart => column(ColumnKey::EventTimeSinceStart),
            Intrinsic::LinkTraceId => column(ColumnKey::LinkTraceId),
            Intrinsic::LinkSpanId => column(ColumnKey::LinkSpanId),
            Intrinsic::InstrumentationName => column(ColumnKey::InstrumentationName),
            Intrinsic::InstrumentationVersion => column(ColumnKey::InstrumentationVersion),
            Intrinsic::TraceId => {}
            Intrinsic::Duration => projection.has_durations = true,
            Intrinsic::SpanId | Intrinsic::ParentId => projection.has_span_ids = true,
            Intrinsic::RootName => {
                column(ColumnKey::Name);
                projection.has_span_ids = true;
                projection.needs_whole_traces = true;
            }
            Intrinsic::RootServiceName => {
                column(service());
                projection.has_span_ids = true;
                projection.needs_whole_traces = true;
            }
            Intrinsic::TraceDuration => {
                projection.has_durations = true;
                projection.needs_whole_traces = true;
            }
            Intrinsic::ChildCount
            | Intrinsic::NestedSetLeft
            | Intrinsic::NestedSetRight
            | Intrinsic::NestedSetParent => {
                projection.has_span_ids = true;
                projection.needs_whole_traces = true;
            }
        },
    }
}
