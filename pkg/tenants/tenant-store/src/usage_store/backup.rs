//! Exports and imports the objects of days, months and plans. An import is one more writer, which merges as all do.
//! The part of a day or a month has both of its objects, so version 0.3.0 can import its spans. In the same way, the
//! part with plans has the suspensions.
//! The progress of generators is left out, because another installation has other generators.

use std::collections::{BTreeMap, BTreeSet};

use document_store::{StoreError, blocking};
use model::TenantId;
use overrides::UserOverridesError;

use super::kinds::{ByKind, Kind};
use super::plans::{self, Plans, SUFFIX};
use super::{FORMAT, Month, Table, UsageStore, Versioned, fetch, key, parse_day, raise_table};
use crate::error::invalid;

impl UsageStore {
    /// Writes this node's usage, and lists the stored days, months and plans of months. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn stored_dates(&self) -> Result<Vec<String>, StoreError> {
        match self.write().await {
            // All other objects were written. The export of the damaged one names it.
            Err(StoreError::Record(_)) => {}
            written => written?,
        }
        let keys = self.0.store.list().await?;
        let names = keys.iter().map(|(key, _)| {
            let name = key.as_str();
            name.strip_suffix(Kind::Samples.suffix()).unwrap_or(name)
        });
        let dates = BTreeSet::from_iter(
            names.filter(|name| is_date(name) || month_of_plans(name).is_some()),
        );
        Ok(dates.into_iter().map(str::to_owned).collect())
    }

    /// Returns the content of the part for a day or a month. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails, or the object is damaged.
    pub async fn export(&self, date: &str) -> Result<String, StoreError> {
        if let Some([plans, suspensions]) = month_of_plans(date).map(plans::names) {
            let usage: Plans = fetch(&self.0.store, &plans).await?;
            let suspensions: Plans = fetch(&self.0.store, &suspensions).await?;
            let part = Versioned {
                format: FORMAT,
                usage,
                samples: None,
                suspensions: Some(suspensions).filter(|it| !it.0.is_empty()),
            };
            return blocking(move || serde_json::to_string(&part).map_err(super::invalid)).await;
        }
        let mut tables = ByKind::<Table>::default();
        for kind in Kind::ALL {
            tables[kind] = fetch(&self.0.store, &kind.object(date)).await?;
        }
        blocking(move || Ok(String::from_utf8_lossy(&tables.encode()?).into_owned())).await
    }

    /// Returns whether the part `later` lacks tallies, plans or suspensions of the part `earlier`.
    pub(crate) fn part_lacks(name: &str, later: &str, earlier: &str) -> bool {
        if name.ends_with(SUFFIX) {
            let (Ok(later), Ok(earlier)) = (decode_plans(later), decode_plans(earlier)) else {
                return false;
            };
            return later.iter().zip(&earlier).any(|(later, earlier)| {
                let mut merged = later.clone();
                merged.merge(earlier);
                merged != *later
            });
        }
        let decode = |content: &str| ByKind::<Table>::decode(Some(content.as_bytes()));
        let (Ok(later), Ok(mut earlier)) = (decode(later), decode(earlier)) else {
            return false;
        };
        Kind::ALL.into_iter().any(|kind| {
            let mut raised = later[kind].clone();
            raise_table(&mut raised, std::mem::take(&mut earlier[kind]));
            raised != later[kind]
        })
    }

    /// Raises the stored usage to that of a part, and returns whether any was lower. With `only`, it leaves out the
    /// other tenants. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the part is invalid, or the store fails.
    pub async fn import(
        &self,
        date: &str,
        content: &str,
        only: Option<&TenantId>,
        is_dry_run: bool,
    ) -> Result<bool, UserOverridesError> {
        if let Some(month) = month_of_plans(date) {
            return Box::pin(self.import_plans(month, content, only, is_dry_run)).await;
        }
        let mut tables = ByKind::<Table>::decode(Some(content.as_bytes()))
            .map_err(|error| invalid("content", error.to_string()))?;
        // Reports rely on valid ids, for example in CSV.
        let is_valid = |table: &Table| table.keys().all(|tenant| key(tenant).is_ok());
        if !(is_date(date) && is_valid(&tables.spans) && is_valid(&tables.samples)) {
            return Err(invalid(
                "",
                "the usage has an invalid date or tenant; export it again",
            ));
        }
        let mut is_changed = false;
        for kind in Kind::ALL {
            let table = select(std::mem::take(&mut tables[kind]), only);
            let imported = Box::pin(self.import_table(kind, date, table, is_dry_run)).await;
            is_changed |= imported.map_err(UserOverridesError::Unavailable)?;
        }
        Ok(is_changed)
    }

    async fn import_table(
        &self,
        kind: Kind,
        date: &str,
        table: Table,
        is_dry_run: bool,
    ) -> Result<bool, StoreError> {
        if table.is_empty() {
            return Ok(false);
        }
        let stored: Table = fetch(&self.0.store, &kind.object(date)).await?;
        let mut raised = stored.clone();
        raise_table(&mut raised, table.clone());
        // An interrupted import may have written a day without its month, so equal days are written too.
        if !is_dry_run {
            match parse_day(date) {
                Some(day) => self.write_day(kind, day, table).await?,
                None => drop(self.merge(kind, date, &table).await?),
            }
            self.0.cached.lock().clear();
        }
        Ok(raised != stored)
    }

    async fn import_plans(
        &self,
        month: Month,
        content: &str,
        only: Option<&TenantId>,
        is_dry_run: bool,
    ) -> Result<bool, UserOverridesError> {
        let objects =
            decode_plans(content).map_err(|error| invalid("content", error.to_string()))?;
        let mut tenants = objects.iter().flat_map(|it| it.0.keys());
        if tenants.any(|tenant| key(tenant).is_err()) {
            return Err(invalid(
                "",
                "the plans have an invalid tenant; export them again",
            ));
        }
        let mut is_changed = false;
        for (name, plans) in plans::names(month).into_iter().zip(objects) {
            let plans = Plans(select(plans.0, only));
            let imported = self.import_observations(&name, plans, is_dry_run).await;
            is_changed |= imported.map_err(UserOverridesError::Unavailable)?;
        }
        Ok(is_changed)
    }

    async fn import_observations(
        &self,
        name: &str,
        plans: Plans,
        is_dry_run: bool,
    ) -> Result<bool, StoreError> {
        if plans.0.is_empty() {
            return Ok(false);
        }
        let stored: Plans = fetch(&self.0.store, name).await?;
        let mut merged = stored.clone();
        merged.merge(&plans);
        if !is_dry_run {
            self.write_plans(name, plans).await?;
            self.0.cached.lock().clear();
        }
        Ok(merged != stored)
    }
}

/// Returns the plans and the suspensions of a part.
fn decode_plans(content: &str) -> Result<[Plans; 2], StoreError> {
    let part = Versioned::<Plans>::decode(content.as_bytes())?;
    Ok([part.usage, part.suspensions.unwrap_or_default()])
}

fn select<T>(mut by_tenant: BTreeMap<String, T>, only: Option<&TenantId>) -> BTreeMap<String, T> {
    by_tenant.retain(|id, _| only.is_none_or(|tenant| tenant.as_str() == id));
    by_tenant
}

fn month_of_plans(name: &str) -> Option<Month> {
    name.strip_suffix(SUFFIX).and_then(Month::parse)
}

fn is_date(text: &str) -> bool {
    parse_day(text).is_some() || Month::parse(text).is_some()
}
