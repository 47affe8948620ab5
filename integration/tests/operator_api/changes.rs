//! The command and the page that list the recent changes of all tenants.

use super::backup::control;
use super::*;

#[tokio::test]
async fn only_operators_see_the_changes_of_all_tenants() -> anyhow::Result<()> {
    let spanmill =
        start_with_authentication(json!({"user_configurable_overrides": {"enabled": true}}))
            .await?;
    let url = spanmill.admin("");
    for command in [
        "tenant create globex",
        "overrides set metrics_generator.max_active_series=7 --name low --all-tenants --yes --watch 0s --comment <b>",
        "overrides undo low --tenant globex",
    ] {
        control(&url, command).await?;
    }
    let own = own_patch(
        &spanmill.api("/api/overrides"),
        &json!({"collection_interval": "30s"}),
    );
    text_of(own.bearer_auth("token-of-acme")).await?;

    let text = control(&url, "changes").await?;
    let headings = text.lines().filter(|it| !it.starts_with(' '));
    assert_eq!(
        Vec::from_iter(headings.map(|it| it.split_once(", ").unwrap().1)),
        [
            "change by acme",
            "undo low by operators",
            "change low by operators: <b>",
            "create by operators"
        ]
    );
    for part in [
        "  tenant acme, its own settings\n  metrics_generator.collection_interval: unset -> \"30s\"\n",
        " (undone for 1 of 2); for ",
        "max_active_series: unset -> 7\n",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let named = control(&url, "changes --named --limit 1").await?;
    assert!(
        named.contains("undo low") && named.contains("--limit shows"),
        "{named}"
    );
    let error = control(&url, "changes --limit 201").await.unwrap_err();
    assert!(error.to_string().contains("from 1 to 200"), "{error}");

    let get = |path, token| client().get(spanmill.api(path)).bearer_auth(token);
    let page = text_of(get("/changes", "token-of-admins")).await?;
    for part in [
        "2 tenants",
        "undone for 1 of 2",
        "&lt;b&gt;",
        "tenant=globex#history",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
    for path in ["/changes", "/api/v1/changes"] {
        for token in ["token-of-acme", "token-of-readers"] {
            assert_eq!(get(path, token).send().await?.status(), 403);
        }
    }
    spanmill.stop().await.map(drop)
}
