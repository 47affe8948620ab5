//! spanmill beside, behind and in front of the real OpenTelemetry Collector, and in front of Prometheus 3.

mod behind;
mod in_front;
mod prometheus_3;
mod same_series;
mod spans;
mod stored_series;
