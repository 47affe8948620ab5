//! Names a database by its system, its own name and its host: `postgresql/shop@db-1`.
//!
//! A library that changes to the stable conventions spells all three differently, so they are
//! brought into one form: <https://opentelemetry.io/docs/specs/semconv/non-normative/db-migration/>.

use super::address::Address;
use super::peer_names::is_generated;

/// Other spellings of systems, most of them from the stable conventions.
const SPELLINGS: [(&str, &str); 18] = [
    ("actian.ingres", "ingres"),
    ("aws.dynamodb", "dynamodb"),
    ("aws.redshift", "redshift"),
    ("azure.cosmosdb", "cosmosdb"),
    ("firebirdsql", "firebird"),
    ("gcp.spanner", "spanner"),
    ("h2database", "h2"),
    ("ibm.db2", "db2"),
    ("ibm.informix", "informix"),
    ("ibm.netezza", "netezza"),
    ("intersystems.cache", "cache"),
    ("intersystems_cache", "cache"),
    ("microsoft.sql_server", "mssql"),
    ("oracle.db", "oracle"),
    ("postgres", "postgresql"),
    ("sap.hana", "hanadb"),
    ("sap.maxdb", "maxdb"),
    ("softwareag.adabas", "adabas"),
];

/// The ports that spans may leave out.
const DEFAULT_PORTS: [(&str, u16); 16] = [
    ("cassandra", 9042),
    ("clickhouse", 8123),
    ("cockroachdb", 26257),
    ("couchdb", 5984),
    ("db2", 50000),
    ("elasticsearch", 9200),
    ("mariadb", 3306),
    ("memcached", 11211),
    ("mongodb", 27017),
    ("mssql", 1433),
    ("mysql", 3306),
    ("opensearch", 9200),
    ("oracle", 1521),
    ("postgresql", 5432),
    ("redis", 6379),
    ("valkey", 6379),
];

/// The product of a database, such as `postgresql`; empty if the span does not say.
#[derive(Clone, Debug)]
pub(crate) struct System(String);

impl System {
    pub(crate) fn new(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let other = SPELLINGS.iter().find(|(spelling, _)| *spelling == text);
        Self(other.map_or(text, |(_, system)| (*system).to_owned()))
    }

    pub(crate) fn default_port(&self) -> Option<u16> {
        let mut ports = DEFAULT_PORTS.iter();
        ports.find_map(|(system, port)| (*system == self.0).then_some(*port))
    }

    /// Returns the name of the node for a database of this system.
    pub(crate) fn node_name(&self, namespace: &str, address: Option<Address>) -> String {
        // The stable conventions add the schema after the database, or SQL Server's instance before it.
        let mut parts = namespace.split('|');
        let database = match &*self.0 {
            "mssql" => parts.next_back(),
            _ => parts.next(),
        };
        // Redis numbers its databases, and many libraries leave out the first one.
        let is_numbered = matches!(&*self.0, "redis" | "valkey");
        let database = database.filter(|name| match name.parse::<u64>() {
            Ok(number) => number != 0 || !is_numbered,
            Err(_) => !name.is_empty() && !is_generated(name),
        });
        let mut name = match (&*self.0, database) {
            ("", Some(database)) if !is_generated(database) => database.to_owned(),
            ("", Some(number)) => format!("database/{number}"),
            ("", None) => "database".to_owned(),
            (system, Some(database)) => format!("{system}/{database}"),
            (system, None) => system.to_owned(),
        };
        if let Some(mut address) = address {
            address.port = address
                .port
                .filter(|port| Some(*port) != self.default_port());
            name = format!("{name}@{address}");
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_conventions_give_the_same_name() {
        let uuid = "4653a77c-bef9-4c45-bb96-0a7d3e555160";
        for (old, stable, want) in [
            (
                ["postgresql", "shop", "db:5432"],
                ["postgresql", "shop|public", "db"],
                "postgresql/shop@db",
            ),
            (
                ["mssql", "shop", "db:1500"],
                ["microsoft.sql_server", "second|shop", "db:1500"],
                "mssql/shop@db:1500",
            ),
            (["h2", uuid, ""], ["h2database", uuid, ""], "h2"),
            (["redis", "", "db:6379"], ["redis", "0", "db"], "redis@db"),
            (["redis", "2", ""], ["Redis", "2", ""], "redis/2"),
            (["", "7", ""], ["", "7|public", ""], "database/7"),
            (["", "shop", ""], ["", "shop|public", ""], "shop"),
        ] {
            for [system, namespace, address] in [old, stable] {
                let name = System::new(system).node_name(namespace, Address::parse(address));
                assert_eq!(name, want, "{system} {namespace} {address}");
            }
        }
    }
}
