//! Exports and imports the objects of days, months and plans. An import is one more writer, which merges as all do.
//! The progress of generators is left out, because another installation has other generators.

use document_store::{StoreError, blocking};
use overrides::UserOverridesError;

use super::plans::{Plans, SUFFIX};
use super::{Month, Table, UsageStore, decode, encode, fetch, key, parse_day, raise_table};
use crate::error::invalid;

impl UsageStore {
    /// Writes this node's usage, and lists the stored days, months and plans of months. Cancel-safe.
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
        let mut dates = Vec::from_iter(keys.filter(|key| is_date(key) || is_plans(key)));
        dates.sort_unstable();
        Ok(dates)
    }

    /// Returns the content of the part for a day or a month. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or the object is damaged.
    pub async fn export(&self, date: &str) -> Result<String, StoreError> {
        if is_plans(date) {
            let plans: Plans = fetch(&self.0.store, date).await?;
            return blocking(move || Ok(String::from_utf8_lossy(&encode(&plans)?).into_owned()))
                .await;
        }
        let table: Table = fetch(&self.0.store, date).await?;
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
        if is_plans(date) {
            return Box::pin(self.import_plans(date, content, is_dry_run)).await;
        }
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
            let stored: Table = fetch(&self.0.store, date).await?;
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

    async fn import_plans(
        &self,
        name: &str,
        content: &str,
        is_dry_run: bool,
    ) -> Result<bool, UserOverridesError> {
        let plans: Plans = decode(Some(content.as_bytes()))
            .map_err(|error| invalid("content", error.to_string()))?;
        if plans.0.keys().any(|tenant| key(tenant).is_err()) {
            return Err(invalid(
                "",
                "the plans have an invalid tenant; export them again",
            ));
        }
        let stored: Plans = fetch(&self.0.store, name)
            .await
            .map_err(UserOverridesError::Unavailable)?;
        let mut merged = stored.clone();
        merged.merge(&plans);
        if !is_dry_run {
            self.write_plans(name, plans)
                .await
                .map_err(UserOverridesError::Unavailable)?;
            self.0.cached.lock().clear();
        }
        Ok(merged != stored)
    }
}

fn is_plans(name: &str) -> bool {
    name.strip_suffix(SUFFIX).and_then(Month::parse).is_some()
}

fn is_date(text: &str) -> bool {
    parse_day(text).is_some() || Month::parse(text).is_some()
}
