//! Keys of Tempo that both the server and the converter of configurations translate.

/// Keys of Tempo's `ingest.kafka`, and their paths in the Kafka receiver. The last two are not Tempo's.
pub const INGEST_KAFKA_KEYS: [(&str, &str); 15] = [
    ("address", "brokers"),
    ("topic", "traces.topics"),
    ("client_id", "client_id"),
    ("client_rack", "rack_id"),
    ("sasl_mechanism", "auth.sasl.mechanism"),
    ("sasl_username", "auth.sasl.username"),
    ("sasl_password", "auth.sasl.password"),
    ("sasl_msk_iam_region", "auth.sasl.aws_msk.region"),
    ("tls_ca_path", "tls.ca_file"),
    ("tls_cert_path", "tls.cert_file"),
    ("tls_key_path", "tls.key_file"),
    ("tls_insecure_skip_verify", "tls.insecure_skip_verify"),
    ("consumer_group", "group_id"),
    ("max_backlog", "max_backlog"),
    ("max_record_bytes", "max_record_bytes"),
];
