//! A plain model of an installation and its backup file. A command is a list of writes, each to one record.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(super) const PLAN: &str = "plan";
pub(super) const SERIES: &str = "metrics_generator.max_active_series";
pub(super) const LABEL_SETS: &str = "metrics_generator.max_active_entities";
pub(super) const DIMENSIONS: &str = "metrics_generator.processor.span_metrics.dimensions";

/// The start of a plan's id. A plan exists while its setting [`PLAN`] has its name.
pub(super) const OF_PLAN: &str = "plan:";

/// Values as JSON, by their dotted paths.
pub(super) type Settings = BTreeMap<&'static str, String>;

/// Tenants and plans by their ids.
pub(super) type Records = BTreeMap<String, Rc<Record>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct World {
    pub(super) records: Records,
    pub(super) backup: Option<Rc<Records>>,
    /// The records that a running export has read.
    pub(super) exported: Records,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    deletions: u32,
    pub(super) is_deleted: bool,
    pub(super) is_suspended: bool,
    history: Vec<Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    name: Option<String>,
    is_undo: bool,
    /// The settings after the change.
    settings: Settings,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    Set(Settings),
    Unset(&'static str),
    Add(&'static str),
    Remove(&'static str),
    /// The settings in a file, and whether the others are removed.
    Declare(Settings, bool),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Write {
    /// An edit, with its name.
    Edit(Edit, Option<String>),
    /// A named edit by a rollout, which skips deleted tenants.
    RollOut(Edit, String),
    Undo(String),
    /// A creation by a file.
    Create(Settings, Option<String>),
    /// A creation by `plans create`, which can be repeated.
    CreatePlan(Settings, String),
    Suspend(bool),
    Delete(Option<String>),
    Import(Rc<Record>),
    Restore(Rc<Record>),
    Export,
    /// Replaces the backup by the exported records. Only a command that succeeds does that.
    SaveBackup,
    /// A write that changed no record when it could have been made. It may still come.
    Optional(Box<Write>),
    /// The command has to fail.
    Impossible,
}

/// The writes that a command still has to make, with the ids of their records.
pub(super) type Writes = Vec<(String, Write)>;

impl World {
    /// Returns the ids of the tenants that are not deleted.
    pub(super) fn tenants(&self) -> Vec<String> {
        self.ids(|id, it| !id.starts_with(OF_PLAN) && !it.is_deleted)
    }

    /// Returns the ids of the plans that exist.
    pub(super) fn plans(&self) -> Vec<String> {
        self.ids(|id, it| id.starts_with(OF_PLAN) && it.settings().contains_key(PLAN))
    }

    pub(super) fn ids(&self, is_wanted: impl Fn(&str, &Record) -> bool) -> Vec<String> {
        let records = self.records.iter().filter(|(id, it)| is_wanted(id, it));
        records.map(|(id, _)| id.clone()).collect()
    }

    /// Returns the value of a setting: the record's own, or that of its plan.
    pub(super) fn in_force(&self, record: &Record, path: &str) -> Option<String> {
        let plan = || self.records.get(&record.plan()?)?.settings().remove(path);
        record.settings().remove(path).or_else(plan)
    }

    /// Returns the world after a write; `None` if the write has to be rejected.
    pub(super) fn after(&self, (id, write): &(String, Write)) -> Option<Self> {
        if let Write::Optional(write) = write {
            return self.after(&(id.clone(), Write::clone(write)));
        }
        let mut world = self.clone();
        let known = self.records.get(id).map(|it| &**it);
        let mut record = known.cloned().unwrap_or_default();
        let is_plan = id.starts_with(OF_PLAN);
        let is_missing_plan = is_plan && !record.settings().contains_key(PLAN);
        match write {
            Write::Edit(edit @ Edit::Declare(..), name) if !is_missing_plan => {
                // A file adds to its earlier change with the same name.
                let settings = self.edited(&record, edit);
                if settings != record.settings() {
                    record.push(name.clone(), settings);
                }
            }
            Write::Edit(_, Some(name)) | Write::RollOut(_, name) | Write::CreatePlan(_, name)
                if record.has_change(name) => {}
            Write::RollOut(..) if record.is_deleted => {}
            Write::RollOut(edit, name) => {
                record.push(Some(name.clone()), self.edited(&record, edit));
            }
            Write::Edit(edit, name) if !is_missing_plan => {
                let settings = self.edited(&record, edit);
                if name.is_some() || settings != record.settings() {
                    record.push(name.clone(), settings);
                }
            }
            Write::Undo(name) => record.undo(name, is_plan),
            Write::Create(settings, name) if is_missing_plan || known.is_none() => {
                record.push(name.clone(), settings.clone());
            }
            Write::CreatePlan(settings, name) if is_missing_plan => {
                record.push(Some(name.clone()), settings.clone());
            }
            Write::Suspend(is_suspended) => {
                if record.is_suspended != *is_suspended {
                    record.is_suspended = *is_suspended;
                    record.push(None, record.settings());
                }
            }
            Write::Delete(name) if is_plan && !is_missing_plan => {
                record.push(name.clone(), Settings::new());
            }
            Write::Delete(_) if !is_plan => {
                record = Record {
                    deletions: record.deletions + 1,
                    is_deleted: true,
                    ..Record::default()
                };
            }
            Write::Import(saved) => record = known.unwrap_or(saved).clone(),
            Write::Restore(saved) if !saved.is_deleted && record.deletions > saved.deletions => {
                if record.is_deleted {
                    // Settings of a deleted id may be meant for its next customer.
                    record.history.is_empty().then_some(())?;
                    record = Record {
                        deletions: record.deletions,
                        ..Record::clone(saved)
                    };
                }
            }
            Write::Export => {
                world.exported.insert(id.clone(), record.into());
                return Some(world);
            }
            Write::SaveBackup => {
                let exported = std::mem::take(&mut world.exported);
                let mut earlier = self.backup.iter().flat_map(|it| it.keys());
                let loses_nothing = earlier.all(|id| exported.contains_key(id));
                let restored = Self {
                    records: exported.clone(),
                    ..Self::default()
                };
                world.backup = Some(exported.into());
                return (loses_nothing && restored.has_all_plans()).then_some(world);
            }
            _ => return None,
        }
        world.records.insert(id.clone(), record.into());
        world.has_all_plans().then_some(world)
    }

    /// Returns the world after all writes, in an order that works; `None` if there is none.
    pub(super) fn after_all(&self, writes: &Writes) -> Option<Self> {
        let (mut world, mut writes) = (self.clone(), writes.clone());
        while !writes.is_empty() {
            let mut results = writes.iter().map(|it| world.after(it)).enumerate();
            let (index, next) = results.find_map(|(index, it)| Some((index, it?)))?;
            world = next;
            writes.remove(index);
        }
        Some(world)
    }

    /// Returns whether the tenants have only plans that exist.
    fn has_all_plans(&self) -> bool {
        let plans = self.plans();
        let tenants = self
            .records
            .iter()
            .filter(|(id, _)| !id.starts_with(OF_PLAN));
        let mut used = tenants.filter_map(|(_, it)| it.plan());
        used.all(|it| plans.contains(&it))
    }

    fn edited(&self, record: &Record, edit: &Edit) -> Settings {
        let mut settings = record.settings();
        match edit {
            Edit::Declare(declared, true) => settings.clone_from(declared),
            Edit::Set(values) | Edit::Declare(values, false) => settings.extend(values.clone()),
            Edit::Unset(path) => drop(settings.remove(path)),
            Edit::Add(item) | Edit::Remove(item) => {
                let list = self.in_force(record, DIMENSIONS);
                let mut list: Vec<&str> =
                    serde_json::from_str(list.as_deref().unwrap_or("[]")).unwrap();
                match (edit, list.iter().position(|it| it == item)) {
                    (Edit::Add(_), None) => list.push(item),
                    (Edit::Remove(_), Some(index)) => drop(list.remove(index)),
                    _ => return settings,
                }
                settings.insert(DIMENSIONS, serde_json::to_string(&list).unwrap());
            }
        }
        settings
    }
}

impl Record {
    pub(super) fn settings(&self) -> Settings {
        let last = self.history.last();
        last.map(|it| it.settings.clone()).unwrap_or_default()
    }

    /// Returns the names in the history, oldest first, each with whether it is an undo.
    pub(super) fn labels(&self) -> Vec<(String, bool)> {
        let label = |it: &Entry| Some((it.name.clone()?, it.is_undo));
        self.history.iter().filter_map(label).collect()
    }

    fn plan(&self) -> Option<String> {
        let name = self.history.last()?.settings.get(PLAN)?;
        Some(format!("{OF_PLAN}{}", name.trim_matches('"')))
    }

    fn has_change(&self, name: &str) -> bool {
        let last = self
            .history
            .iter()
            .rfind(|it| it.name.as_deref() == Some(name));
        last.is_some_and(|it| !it.is_undo)
    }

    fn push(&mut self, name: Option<String>, settings: Settings) {
        self.history.push(Entry {
            name,
            is_undo: false,
            settings,
        });
    }

    /// Gives each setting of a change its earlier value, unless a later change has chosen one.
    fn undo(&mut self, name: &str, is_plan: bool) {
        let (had_change, before) = (self.has_change(name), self.settings());
        let mut named = Vec::from_iter(0..self.history.len());
        named.retain(|it| self.history[*it].name.as_deref() == Some(name));
        let is_undo = |index: &&usize| self.history[**index].is_undo;
        let parts = named.iter().rev().skip_while(is_undo);
        let parts = Vec::from_iter(parts.take_while(|it| !is_undo(it)).copied());
        self.history.push(Entry {
            name: Some(name.to_owned()),
            is_undo: true,
            settings: before.clone(),
        });
        let last = self.history.len() - 1;
        for path in [PLAN, SERIES, LABEL_SETS, DIMENSIONS] {
            let mut is_reverted = false;
            for &part in &parts {
                let value = |index: usize| self.history[index].settings.get(path);
                let old = part.checked_sub(1).and_then(value).cloned();
                let later = (part + 1..=last).rfind(|it| value(*it) != value(it - 1));
                let is_chosen = later.is_some_and(|it| !self.history[it].is_undo);
                if value(last) == value(part) && (is_reverted || !is_chosen) {
                    is_reverted |= old.as_ref() != value(part);
                    let settings = &mut self.history[last].settings;
                    settings.remove(path);
                    settings.extend(old.map(|it| (path, it)));
                }
            }
        }
        if is_plan && !self.settings().contains_key(PLAN) {
            self.history[last].settings.clear();
        }
        if !had_change && self.settings() == before {
            self.history.pop();
        }
    }
}

/// Returns the states that any part of the remaining writes leads to, in any order.
pub(super) fn after_some(states: BTreeSet<(World, Writes)>) -> BTreeSet<(World, Writes)> {
    let (mut open, mut found) = (Vec::from_iter(states), BTreeSet::new());
    while let Some((mut world, mut writes)) = open.pop() {
        // Otherwise each write that changes no record would double the states.
        for write in &mut writes {
            if !matches!(write.1, Write::SaveBackup | Write::Optional(_))
                && let Some(next) = world.after(write).filter(|it| it.records == world.records)
            {
                (world, write.1) = (next, Write::Optional(write.1.clone().into()));
            }
        }
        if !found.insert((world.clone(), writes.clone())) {
            continue;
        }
        for (index, write) in writes.iter().enumerate() {
            let is_new = |it: &World| *it != world && write.1 != Write::SaveBackup;
            if let Some(next) = world.after(write).filter(is_new) {
                let mut rest = writes.clone();
                rest.remove(index);
                open.push((next, rest));
            }
        }
    }
    found
}
