//! The metric `traces_target_info`, which describes resources.

use super::*;

#[tokio::test]
async fn target_info_describes_each_resource_once() {
    let mut config = span_metrics();
    config.processor.span_metrics.enable_target_info = true;
    config
        .processor
        .span_metrics
        .target_info_excluded_dimensions = vec!["host.name".to_owned()];
    let harness = Harness::new(config);
    let resource = [
        ("service.name", "shop"),
        ("service.namespace", "eu"),
        ("service.instance.id", "i1"),
        ("host.name", "h"),
        ("region", "west"),
        ("1digit", "x"),
        ("service", "other"),
    ];
    harness.push_spans(&resource, vec![span("a", &[]), span("b", &[])]);
    harness.push_spans(SHOP, vec![span("c", &[])]); // Nothing besides the job.
    assert_eq!(
        harness.target_info().await,
        [
            "{__service=\"other\",instance=\"i1\",job=\"eu/shop\",region=\"west\"}",
            "{job=\"shop\"}",
        ]
    );
    let calls = harness.calls().await;
    assert!(calls.contains_key(&labels("instance=\"i1\",job=\"eu/shop\",", "a", "")));
    assert!(calls.contains_key(&labels("job=\"shop\",", "c", "")));
}

/// In Tempo, target info is missing if a resource has no further attributes, or an empty one.
#[tokio::test]
async fn target_info_has_the_labels_that_remain() {
    for (name, resource, with_instance, without) in [
        (
            "empty value",
            &[
                ("service.name", "shop"),
                ("k8s.pod.name", "p-1"),
                ("service.version", ""),
            ][..],
            Some("{job=\"shop\",k8s_pod_name=\"p-1\"}"),
            Some("{job=\"shop\",k8s_pod_name=\"p-1\"}"),
        ),
        (
            "nothing but empty values",
            &[("service.name", "shop"), ("a", ""), ("b", "")],
            Some("{job=\"shop\"}"),
            Some("{job=\"shop\"}"),
        ),
        (
            "two attributes of one label, the last of them empty",
            &[
                ("service.name", "shop"),
                ("host.name", "h"),
                ("host_name", "i"),
                ("host-name", ""),
            ],
            Some("{host_name=\"i\",job=\"shop\"}"),
            Some("{host_name=\"i\",job=\"shop\"}"),
        ),
        (
            "job and instance",
            &[
                ("service.name", "shop"),
                ("service.instance.id", "i1"),
                ("zone", "a"),
            ],
            Some("{instance=\"i1\",job=\"shop\",zone=\"a\"}"),
            Some("{job=\"shop\",zone=\"a\"}"),
        ),
        (
            "instance alone",
            &[("service.instance.id", "i1"), ("zone", "a")],
            Some("{instance=\"i1\",zone=\"a\"}"),
            None,
        ),
        (
            "neither",
            &[("service.name", ""), ("zone", "a")],
            None,
            None,
        ),
    ] {
        for (enable_instance_label, want) in [(true, with_instance), (false, without)] {
            let mut config = span_metrics();
            config.processor.span_metrics.enable_target_info = true;
            config.processor.span_metrics.enable_instance_label = enable_instance_label;
            let harness = Harness::new(config);
            harness.push_spans(resource, vec![span("a", &[])]);
            let infos = harness.target_info().await;
            let want: Vec<_> = want.into_iter().collect();
            assert_eq!(infos, want, "{name}, {enable_instance_label}");
        }
    }
}

#[tokio::test]
async fn target_info_of_a_noisy_service_leaves_room_for_others() {
    let mut config = span_metrics();
    config.processor.span_metrics.enable_target_info = true;
    config.max_active_series = 500;
    let harness = Harness::new(config);
    for pod in 0..600 {
        let pod = pod.to_string();
        harness.push_spans(
            &[("service.name", "noisy"), ("pod", &pod)],
            vec![span("a", &[])],
        );
    }
    harness.scrape().await;
    harness.push_spans(SHOP, vec![span("a", &[])]);
    assert!(
        harness
            .target_info()
            .await
            .contains(&"{job=\"shop\"}".to_owned())
    );
    let calls = format!(
        "traces_spanmetrics_calls_total{}",
        labels("job=\"shop\",", "a", "")
    );
    assert!(harness.scrape().await.contains_key(&calls));
}
