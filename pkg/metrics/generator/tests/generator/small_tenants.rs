//! The allocated memory of small tenants. A process can have tens of thousands of them.

use std::alloc::System;

use model::{Push, TenantId};
use overrides::{Processor, Processors, TenantConfig};
use prost::Message as _;
use scheduler::{CountingAllocator, allocated};

use crate::harness::{Harness, request};
use crate::service_graphs::{CLIENT, SERVER, span};

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator::new(System);

const TENANTS: isize = 100;

#[test]
fn tenant_with_one_call_takes_little_memory() {
    let both = [Processor::SpanMetrics, Processor::ServiceGraphs];
    for (processors, most) in [(&both[..1], 16_000), (&both[..], 24_000)] {
        let harness = Harness::new(TenantConfig {
            processors: Processors::from_iter(processors.iter().copied()),
            ..TenantConfig::default()
        });
        let before = allocated();
        for tenant in 0..TENANTS {
            for (service, span) in [("a", span(CLIENT, 1, 0, 3)), ("b", span(SERVER, 2, 1, 2))] {
                let request = request(&[("service.name", service)], vec![span]);
                let push = Push {
                    tenant: TenantId::parse(&format!("tenant-{tenant}")).unwrap(),
                    request: request.encode_to_vec().into(),
                    skip_metrics: false,
                };
                harness.generator.apply_push(&push).unwrap().unwrap();
            }
        }
        let each = (allocated() - before) / TENANTS;
        eprintln!("{each} bytes for a tenant with {processors:?}");
        assert!(each <= most, "{each} bytes with {processors:?}");
    }
}
