//! Style sheet, script and icon: files that the pages load from the same server.

/// A file that pages load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asset {
    /// Its path on the server.
    pub path: &'static str,
    /// Its media type.
    pub content_type: &'static str,
    /// Its content.
    pub content: &'static str,
}

/// The path of the style sheet.
pub(crate) const STYLE: &str = "/ui/style.css";
/// The path of the script.
pub(crate) const SCRIPT: &str = "/ui/script.js";
/// The path of the icon.
pub(crate) const ICON: &str = "/ui/icon.svg";

/// All assets.
pub const ALL: [Asset; 3] = [
    Asset {
        path: STYLE,
        content_type: "text/css; charset=utf-8",
        content: concat!(
            include_str!("../assets/base.css"),
            include_str!("../assets/map.css"),
            include_str!("../assets/pages.css"),
            include_str!("../assets/spans.css"),
            include_str!("../assets/change_settings.css"),
            include_str!("../assets/own_settings.css"),
        ),
    },
    Asset {
        path: SCRIPT,
        content_type: "text/javascript; charset=utf-8",
        content: concat!(
            include_str!("../assets/refresh.js"),
            include_str!("../assets/map.js"),
            include_str!("../assets/pages.js"),
            include_str!("../assets/spans.js"),
            include_str!("../assets/own_settings.js"),
        ),
    },
    Asset {
        path: ICON,
        content_type: "image/svg+xml",
        content: include_str!("../assets/icon.svg"),
    },
];

/// The `Content-Security-Policy` of every page: only this server's style sheet, script and
/// icon, no inline scripts or styles, no frames.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
     img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// A hash of all assets (FNV-1a). It is part of their URLs, so that browsers can cache them.
pub const VERSION: u64 = version();

const fn version() -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut asset = 0;
    while asset < ALL.len() {
        #[expect(clippy::indexing_slicing, reason = "the loops check the bounds")]
        let bytes = ALL[asset].content.as_bytes();
        let mut at = 0;
        while at < bytes.len() {
            #[expect(clippy::indexing_slicing, reason = "the loops check the bounds")]
            let byte = bytes[at];
            hash = (hash ^ byte as u64).wrapping_mul(0x0100_0000_01b3);
            at += 1;
        }
        asset += 1;
    }
    hash
}
