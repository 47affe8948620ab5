//! Generators accept pushes only from nodes with their token.

use server::NodeAuthenticationConfig;
use settings::Secret;

use crate::harness::{Cluster, Options, request};

fn token(token: &str) -> NodeAuthenticationConfig {
    NodeAuthenticationConfig {
        token: Secret::new(token),
        ..NodeAuthenticationConfig::default()
    }
}

const OURS: &str = "token-of-our-cluster";
const THEIRS: &str = "token-of-their-cluster";

#[tokio::test]
async fn distributor_with_another_token_or_none_is_rejected() {
    for distributor_authentication in [THEIRS, ""] {
        let options = Options {
            required_authentication: token(OURS),
            distributor_authentication: token(distributor_authentication),
            ..Options::default()
        };
        let cluster = Cluster::with(2, options);
        let rejected = cluster.push(&request(0..100)).await.unwrap_err();
        assert_eq!(rejected.http_status(), 503);
        for node in &cluster.nodes {
            assert_eq!(node.generator.tenants(), []);
            assert!(node.rejected("not_a_node") > 0);
        }
        assert_eq!(cluster.ledger(), (300, 0, 300));
        let text = rejected.failure().message;
        assert!(!text.contains(THEIRS), "{text}");
    }
}

#[tokio::test]
async fn token_can_be_rotated_without_downtime() {
    let both = NodeAuthenticationConfig {
        other_token: Secret::new(THEIRS),
        ..token(OURS)
    };
    for distributor_authentication in [OURS, THEIRS] {
        let options = Options {
            required_authentication: both.clone(),
            distributor_authentication: token(distributor_authentication),
            ..Options::default()
        };
        let cluster = Cluster::with(2, options);
        cluster.push(&request(0..100)).await.unwrap();
        assert_eq!(cluster.counted(), cluster.owned(0..100, 0));
    }
}
