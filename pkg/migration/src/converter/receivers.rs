//! Converts receivers. spanmill has the Collector's keys for them.

use settings::ByteSize;

use super::Converter;
use super::rules::Rule::{self, Block, Scalars, Texts, Unneeded};
use crate::Outcome::{Converted, Differs, ToDo};
use crate::output::Yaml;
use crate::setting::{Setting, Value};
use crate::{Format, listen_address};

const TUNING: &str = "spanmill has no such setting, and does not need it";

const TLS: Rule = Block(
    "tls",
    &[
        Texts(&[
            "cert_file",
            "key_file",
            "cert_pem",
            "key_pem",
            "client_ca_file",
            "min_version",
            "max_version",
            "cipher_suites",
            "curve_preferences",
            "reload_interval",
        ]),
        Unneeded(
            &[
                "ca_file",
                "ca_pem",
                "include_system_ca_certs_pool",
                "client_ca_file_reload",
            ],
            "client certificates are checked against client_ca_file",
        ),
    ],
);

const GRPC: &[Rule] = &[
    TLS,
    Scalars(&["max_recv_msg_size_mib", "max_concurrent_streams"]),
    Texts(&["transport"]),
    Block(
        "keepalive",
        &[
            Block(
                "server_parameters",
                &[Texts(&[
                    "max_connection_idle",
                    "max_connection_age",
                    "max_connection_age_grace",
                    "time",
                    "timeout",
                ])],
            ),
            Unneeded(&["enforcement_policy"], "clients may ping at any time"),
        ],
    ),
    Unneeded(
        &["include_metadata", "read_buffer_size", "write_buffer_size"],
        TUNING,
    ),
];

const HTTP: &[Rule] = &[
    TLS,
    Texts(&[
        "traces_url_path",
        "read_timeout",
        "read_header_timeout",
        "write_timeout",
        "idle_timeout",
    ]),
    Scalars(&[
        "max_request_body_size",
        "keep_alives_enabled",
        "parse_string_tags",
    ]),
    Block(
        "cors",
        &[
            Texts(&["allowed_origins", "allowed_headers"]),
            Scalars(&["max_age"]),
        ],
    ),
    Unneeded(
        &[
            "include_metadata",
            "compression_algorithms",
            "response_headers",
        ],
        TUNING,
    ),
    Unneeded(
        &["metrics_url_path", "logs_url_path"],
        "spanmill receives only traces",
    ),
];

const UDP: &[Rule] = &[
    Scalars(&["max_packet_size", "socket_buffer_size"]),
    Unneeded(&["queue_size", "workers"], TUNING),
];

impl Converter<'_> {
    pub(super) fn receiver(&mut self, kind: &str, receiver: &Setting) {
        let mut listeners = listen_address::LISTENERS.to_vec();
        listeners.retain(|(name, ..)| *name == kind);
        if listeners.is_empty() {
            let program = self.input.format.program();
            let message = format!(
                "spanmill has no such receiver; keep it in {program}, and pass its spans on with OTLP"
            );
            return receiver.report(ToDo, message);
        }
        if let [(_, "", port)] = listeners[..] {
            self.listener(receiver, kind, "", port);
            return self.close(receiver);
        }
        let block = match kind == "otlp" && self.input.format.has_alloy_syntax() {
            true => Some(receiver),
            false => receiver.get("protocols"),
        };
        for (_, protocol, port) in listeners {
            if let Some(listener) = block.and_then(|block| block.block(protocol)) {
                self.listener(listener, kind, protocol, port);
            }
        }
        let advice =
            "spanmill serves no sampling strategies; keep this receiver if clients ask for them";
        receiver.report_keys(ToDo, &["remote_sampling"], advice);
        self.close(receiver);
    }

    fn listener(&mut self, listener: &Setting, kind: &str, protocol: &str, port: u16) {
        let path = listen_address::path(kind, protocol);
        let rules = match protocol {
            "grpc" => GRPC,
            "thrift_compact" | "thrift_binary" => UDP,
            _ => HTTP,
        };
        if !matches!(listener.value, Value::Block(_) | Value::Null) {
            return;
        }
        if self.receivers.get(&path).is_some() {
            let message = "left out: spanmill has one listener for each protocol; send these spans to that one";
            return listener.report(ToDo, message);
        }
        let name = format!("distributor.receivers.{path}");
        listener.remark(Converted, &name);
        let address = self.address(listener, port);
        let mut block = Yaml::map([("endpoint", Yaml::Text(address))]);
        self.apply(listener, rules, &mut block, &name);
        let parse = |text: &str| ByteSize::parse(text).ok();
        if let Some((setting, size)) =
            listener.read("max_recv_msg_size", "a size such as 4MiB", parse)
        {
            block.set(
                "max_recv_msg_size_mib",
                Yaml::plain(size.as_u64().div_ceil(1 << 20)),
            );
            setting.report(Converted, format!("{name}.max_recv_msg_size_mib"));
        }
        self.receivers.set(&path, block);
    }

    fn address(&mut self, listener: &Setting, port: u16) -> String {
        let endpoint = listener.get("endpoint");
        let address = endpoint
            .and_then(|endpoint| self.text(endpoint))
            .unwrap_or_else(|| {
                if self.input.format != Format::Collector {
                    return format!("0.0.0.0:{port}");
                }
                let message = "has no endpoint, so spanmill listens on loopback; older Collectors \
                           listen on all interfaces";
                listener.remark(Differs, message);
                format!("127.0.0.1:{port}")
            });
        endpoint.inspect(|endpoint| endpoint.mark_reported());
        let subject = endpoint.unwrap_or(listener);
        let loopback = listen_address::on_loopback(&address, port);
        // A listener that demanded credentials is never opened without them.
        if let Some(auth) = listener.get("auth") {
            let message = "left out, so the listener is on loopback; set up docs/authentication.md \
                           before you open it";
            auth.report(ToDo, message);
            return loopback.unwrap_or(address);
        }
        match loopback {
            Some(loopback) if !self.input.keep_listen_addresses => {
                subject.remark(ToDo, listen_address::moved(&address, &loopback));
                loopback
            }
            _ => address,
        }
    }

    /// Returns the receivers, among them OTLP over gRPC, by which the old program can pass spans on.
    pub(super) fn finish_receivers(&mut self) -> Yaml {
        if self.receivers.get("otlp").is_none() {
            self.receivers
                .set("otlp.protocols.grpc.endpoint", "127.0.0.1:4317");
            let message =
                "OTLP over gRPC was added on 127.0.0.1:4317, to pass spans on to spanmill";
            self.report.general(Converted, "receivers", message);
        }
        std::mem::replace(&mut self.receivers, Yaml::EMPTY)
    }
}
