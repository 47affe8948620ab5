//! A live generator whose responses do not reach one distributor.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::clients::request;
use crate::distributors::ClientResponse;
use crate::generators::Counts;
use crate::gossip::Gossip;
use crate::network::Network;
use crate::world::{Tasks, World};
use crate::{distributors, generators};

/// The time that a client waits for a response, as exporters do by default, and the delay before a
/// retry.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The silence after which new pushes go to another generator, at most.
const DETECTION_TIME: Duration = Duration::from_secs(2);
/// The silence for which a push stays with its generator, at least.
const MAX_PAUSE: Duration = Duration::from_secs(70);

/// The generator counts the spans in flight, and its response is lost.
#[tokio::test(start_paused = true)]
async fn client_is_served_while_responses_of_a_generator_are_lost() {
    let directory = tempfile::tempdir().unwrap();
    let world = World::new(0, None);
    let network = Network::new(world.clone());
    let gossip = Gossip::new(world.clone(), network.clone());
    let distributor = distributors::Node::new("d-1", 1, &world, &network, &gossip);
    let generators = [1, 2].map(|number| {
        let name = format!("g-{number}");
        let state_dir = directory.path().join(&name);
        generators::Node::new(&name, number, &world, &network, &gossip, state_dir)
    });
    let background = Tasks::default();
    gossip.run(&background);
    distributor.start();
    generators.iter().for_each(generators::Node::start);
    // Joining nodes get their tokens step by step.
    sleep(Duration::from_secs(5)).await;
    let connects = distributor.push(request(0..100, world.unix_nanos())).await;
    assert!(matches!(connects, ClientResponse::Ok(_)), "{connects:?}");

    network.cut(generators[0].name(), distributor.name(), true);
    let began = Instant::now();
    let whole = request(100..200, world.unix_nanos());
    // The first attempt is still waiting when the silence is detected.
    let (first, new) = tokio::join!(biased; distributor.push(whole.clone()), async {
        sleep(DETECTION_TIME).await;
        let new = request(200..220, world.unix_nanos());
        timeout(RETRY_DELAY, distributor.push(new)).await
    });
    assert!(matches!(first, ClientResponse::Retry(..)), "{first:?}");
    assert!(matches!(new, Ok(ClientResponse::Ok(_))), "{new:?}");
    let mut attempts = 1;
    while !matches!(
        timeout(TIMEOUT, distributor.push(whole.clone())).await,
        Ok(ClientResponse::Ok(_))
    ) {
        assert!(
            began.elapsed() < MAX_PAUSE + TIMEOUT,
            "{:#?}",
            world.log_and_violations().0
        );
        // Pushes that were not sent to that generator go to the other one at once.
        let new = request(219 + attempts..220 + attempts, world.unix_nanos());
        let response = timeout(RETRY_DELAY / 10, distributor.push(new)).await;
        assert!(
            matches!(response, Ok(ClientResponse::Ok(_))),
            "{response:?}"
        );
        attempts += 1;
        sleep(RETRY_DELAY).await;
    }
    assert!(began.elapsed() > MAX_PAUSE, "{:?}", began.elapsed());

    distributor.stop(true).await;
    background.kill();
    let counted = generators.map(|node| {
        node.finish();
        let ended = node.take_ended().into_values();
        ended
            .flat_map(|process| process.counted.spans)
            .collect::<Counts>()
    });
    let [first, second] = &counted;
    let of_both: BTreeMap<_, _> = first
        .iter()
        .filter(|(trace, _)| second.contains_key(trace))
        .collect();
    let reported: u64 = distributor.possibly_duplicated().into_values().sum();
    assert_eq!(of_both.into_values().sum::<u64>(), reported);
    assert!(reported > 0);
    let all = first
        .keys()
        .chain(second.keys())
        .collect::<std::collections::BTreeSet<_>>();
    assert!(all.into_iter().copied().eq(0..219 + attempts));
    let (log, wrong) = world.log_and_violations();
    assert!(wrong.is_empty(), "{wrong:#?} {log:#?}");
}
