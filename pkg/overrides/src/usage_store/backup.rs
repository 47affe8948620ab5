//! Exports and imports the objects of days and months. An import is one more writer of the grow-only counters.

use document_store::{StoreError, blocking};

use super::{Month, Table, UsageStore, decode, encode, key, parse_day, raise_table, read};
use crate::error::{UserOverridesError, invalid};

impl UsageStore {
    /// Writes this node's usage, and lists the stored days and months. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn stored_dates(&self) -> Result<Vec<String>, StoreError> {
        self.write().await?;
        let keys = self
            .0
            .store
            .list()
            .await?
            .into_iter()
            .map(|(key, _)| key.to_string());
        let mut dates = Vec::from_iter(keys.filter(|key| is_date(key)));
        dates.sort_unstable();
        Ok(dates)
    }

    /// Returns the content of the part for a day or a month. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or the object is damaged.
    pub async fn export(&self, date: &str) -> Result<String, StoreError> {
        let table = self.stored_table(date).await?;
        blocking(move || Ok(String::from_utf8_lossy(&encode(&table)?).into_owned())).await
    }

    /// Raises the stored usage to that of a part, and returns whether any was lower. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the part is invalid, or the store fails.
    pub async fn import(
        &self,
        date: &str,
        content: &str,
        is_dry_run: bool,
    ) -> Result<bool, UserOverridesError> {
        let table: Table = decode(Some(content.as_bytes()))
            .map_err(|error| invalid("content", error.to_string()))?;
        // Reports rely on valid ids, for example in CSV.
        if !is_date(date) || table.keys().any(|tenant| key(tenant).is_err()) {
            return Err(invalid(
                "",
                "the usage has an invalid date or tenant; export it again",
            ));
        }
        let raise = async {
            let stored = self.stored_table(date).await?;
            let mut raised = stored.clone();
            raise_table(&mut raised, table.clone());
            // An interrupted import may have written a day without its month, so equal days are written too.
            if !is_dry_run {
                match parse_day(date) {
                    Some(day) => self.write_day(day, table).await?,
                    None => drop(self.merge(date, &table).await?),
                }
                self.0.cached.lock().clear();
            }
            Ok(raised != stored)
        };
        Box::pin(raise)
            .await
            .map_err(UserOverridesError::Unavailable)
    }

    async fn stored_table(&self, date: &str) -> Result<Table, StoreError> {
        read(self.0.store.get(&key(date)?).await?.as_ref()).await
    }
}

fn is_date(text: &str) -> bool {
    parse_day(text).is_some() || Month::parse(text).is_some()
}
