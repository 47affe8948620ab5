//! The binary form of a detector, part of the file `activity` in docs/internals/formats.md. It has three parts,
//! because 0.1.0 knows only the first, and 0.3.0 the first two.

use std::cmp::Reverse;

use api::problems::{Problem, ProblemKind, State, Verdict};
use encoding::{FieldError, Fields, put_bytes, put_signed, put_varint};

use super::Detector;
use crate::counts::{Connection, Counts, Source};
use crate::history::{History, Interval, Scale, Timeline};
use crate::rule::Finding;
use crate::track::Track;

// A value is saved as its position in its list.
const STATES: [State; 6] = [
    State::Unavailable,
    State::Idle,
    State::Learning,
    State::Unclear,
    State::Ok,
    State::Problems,
];
const KINDS: [ProblemKind; 4] = [
    ProblemKind::Failing,
    ProblemKind::Down,
    ProblemKind::Slow,
    ProblemKind::Silent,
];
const CONNECTIONS: [Connection; 4] = [
    Connection::Direct,
    Connection::Database,
    Connection::Message,
    Connection::Virtual,
];

const SPANS: u8 = 0;
const REQUESTS: u8 = 1;
const ENDPOINT: u8 = 2;
const CALL: u8 = 3;

impl Detector {
    /// Appends the first part: the short scale and the problems.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_signed(out, self.until_ms);
        put_float(out, self.weight);
        put_timeline(out, &self.short.timeline);
        put_list(out, self.tracks.iter(), |out, (source, track)| {
            put_source(out, source);
            put_history(out, &track.short);
        });
        put_choice(out, &STATES, &self.verdict.state);
        put_own_problems(out, &self.verdict.problems);
        put_own_problems(out, &self.verdict.ended);
    }

    /// Appends the second part. It is empty if nothing was observed since the first one was read alone.
    pub fn encode_rest(&self, out: &mut Vec<u8>) {
        if self.long.timeline.intervals.is_empty() {
            return;
        }
        put_timeline(out, &self.long.timeline);
        for track in self.tracks.values() {
            put_history(out, &track.long);
            for number in track.clone().numbers() {
                put_float(out, *number);
            }
        }
        for level in [&self.short, &self.long] {
            put_signed(out, level.judged_ms);
            put_list(out, level.findings.iter(), |out, finding| {
                put_problem(out, &finding.problem);
                out.push(finding.is_notice.into());
            });
        }
        put_own_problems(out, &self.verdict.notices);
        out.push(self.verdict.has_too_few_requests.into());
        put_list(out, self.relapsing.iter(), |out, (service, seen_ms)| {
            put_bytes(out, service.as_bytes());
            put_signed(out, *seen_ms);
        });
    }

    /// Appends the third part: the problems that start in other environments. Returns whether there are any.
    pub fn encode_foreign(&self, out: &mut Vec<u8>) -> bool {
        let (verdict, mut has_any) = (&self.verdict, false);
        for problems in [&verdict.problems, &verdict.notices, &verdict.ended] {
            let foreign = problems
                .iter()
                .filter_map(|it| Some((it, it.environment.as_ref()?)));
            let foreign = Vec::from_iter(foreign);
            has_any |= !foreign.is_empty();
            put_list(out, foreign.into_iter(), |out, (problem, environment)| {
                put_problem(out, problem);
                put_bytes(out, environment.as_bytes());
            });
        }
        has_any
    }

    /// Reads what [`encode`](Self::encode) appended.
    ///
    /// # Errors
    ///
    /// [`FieldError`].
    pub fn decode(fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        let mut detector = Self {
            until_ms: fields.signed()?,
            weight: float(fields)?,
            ..Self::default()
        };
        detector.short.timeline = timeline(fields, Scale::Short)?;
        detector.tracks = list(fields, |fields| {
            let (source, mut track) = (source(fields)?, Box::<Track>::default());
            track.short = history(fields)?;
            Ok((source, track))
        })?;
        detector.verdict = Verdict {
            state: choice(fields, &STATES)?,
            problems: list(fields, problem)?,
            ended: list(fields, problem)?,
            ..Verdict::default()
        };
        let problems = detector.verdict.problems.iter().cloned();
        detector.short.findings = problems
            .map(|problem| Finding {
                problem,
                is_notice: false,
            })
            .collect();
        Ok(detector)
    }

    /// Adds what [`encode_rest`](Self::encode_rest) appended to a detector that was just decoded.
    ///
    /// # Errors
    ///
    /// [`FieldError`].
    pub fn decode_rest(mut self, fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        if fields.is_empty() {
            return Ok(self);
        }
        self.long.timeline = timeline(fields, Scale::Long)?;
        for track in self.tracks.values_mut() {
            track.long = history(fields)?;
            for number in track.numbers() {
                *number = float(fields)?;
            }
        }
        for level in [&mut self.short, &mut self.long] {
            level.judged_ms = fields.signed()?;
            level.findings = list(fields, |fields| {
                let (problem, is_notice) = (problem(fields)?, fields.byte()? != 0);
                Ok(Finding { problem, is_notice })
            })?;
        }
        self.verdict.notices = list(fields, problem)?;
        self.verdict.has_too_few_requests = fields.byte()? != 0;
        self.relapsing = list(fields, |fields| {
            Ok((fields.text()?.to_owned(), fields.signed()?))
        })?;
        Ok(self)
    }

    /// Adds what [`encode_foreign`](Self::encode_foreign) appended, after the other two parts.
    ///
    /// # Errors
    ///
    /// [`FieldError`].
    pub fn decode_foreign(&mut self, fields: &mut Fields<'_>) -> Result<(), FieldError> {
        let verdict = &mut self.verdict;
        for problems in [
            &mut verdict.problems,
            &mut verdict.notices,
            &mut verdict.ended,
        ] {
            problems.append(&mut list(fields, |fields| {
                let mut problem = problem(fields)?;
                problem.environment = Some(fields.text()?.to_owned());
                Ok(problem)
            })?);
        }
        verdict
            .ended
            .sort_by_key(|problem| Reverse(problem.until_ms));
        Ok(())
    }
}

/// Leaves out the problems of other environments, because 0.3.0 would take them for the detector's own.
fn put_own_problems(out: &mut Vec<u8>, problems: &[Problem]) {
    let own = Vec::from_iter(problems.iter().filter(|it| it.environment.is_none()));
    put_list(out, own.into_iter(), put_problem);
}

fn put_timeline(out: &mut Vec<u8>, timeline: &Timeline) {
    put_list(out, timeline.intervals.iter(), |out, interval| {
        put_signed(out, interval.since_ms);
        put_float(out, interval.seconds);
    });
}

fn timeline(fields: &mut Fields<'_>, scale: Scale) -> Result<Timeline, FieldError> {
    let intervals = list(fields, |fields| {
        let (since_ms, seconds) = (fields.signed()?, float(fields)?);
        Ok(Interval { since_ms, seconds })
    })?;
    Ok(Timeline { scale, intervals })
}

fn put_source(out: &mut Vec<u8>, source: &Source) {
    put_bytes(out, source.service().as_bytes());
    put_bytes(out, source.detail().as_bytes());
    match source {
        Source::Spans { .. } => out.push(SPANS),
        Source::Requests { .. } => out.push(REQUESTS),
        Source::Endpoint { .. } => out.push(ENDPOINT),
        Source::Call { connection, .. } => {
            out.push(CALL);
            put_choice(out, &CONNECTIONS, connection);
        }
    }
}

fn source(fields: &mut Fields<'_>) -> Result<Source, FieldError> {
    let (service, name) = (fields.text()?.into(), fields.text()?.into());
    match fields.byte()? {
        SPANS => Ok(Source::Spans { service }),
        REQUESTS => Ok(Source::Requests { service }),
        ENDPOINT => Ok(Source::Endpoint { service, name }),
        CALL => Ok(Source::Call {
            client: name,
            server: service,
            connection: choice(fields, &CONNECTIONS)?,
        }),
        _ => Err(FieldError::OutOfRange),
    }
}

fn put_history(out: &mut Vec<u8>, history: &History) {
    put_list(out, history.recent.iter().copied(), |out, mut counts| {
        for number in counts.numbers() {
            put_float(out, *number);
        }
    });
    put_varint(out, history.tainted as u64);
    let mut usual = history.usual;
    usual.numbers().for_each(|number| put_float(out, *number));
}

fn history(fields: &mut Fields<'_>) -> Result<History, FieldError> {
    let mut history = History {
        recent: list(fields, |fields| {
            let mut counts = Counts::default();
            for number in counts.numbers() {
                *number = float(fields)?;
            }
            Ok(counts)
        })?,
        tainted: fields.index()?,
        ..History::default()
    };
    for number in history.usual.numbers() {
        *number = float(fields)?;
    }
    Ok(history)
}

fn put_problem(out: &mut Vec<u8>, problem: &Problem) {
    put_bytes(out, problem.service.as_bytes());
    put_choice(out, &KINDS, &problem.kind);
    put_signed(out, problem.since_ms);
    put_signed(out, problem.until_ms.unwrap_or(0));
    put_bytes(out, problem.evidence.as_bytes());
    put_list(
        out,
        problem.affected.iter().map(String::as_bytes),
        put_bytes,
    );
}

fn problem(fields: &mut Fields<'_>) -> Result<Problem, FieldError> {
    Ok(Problem {
        service: fields.text()?.to_owned(),
        kind: choice(fields, &KINDS)?,
        since_ms: fields.signed()?,
        until_ms: Some(fields.signed()?).filter(|until_ms| *until_ms != 0),
        evidence: fields.text()?.to_owned(),
        environment: None,
        affected: list(fields, |fields| fields.text().map(str::to_owned))?,
    })
}

/// Appends the bits of a number as a varint, so that the many zeros take one byte each.
fn put_float(out: &mut Vec<u8>, number: f32) {
    put_varint(out, number.to_bits().into());
}

fn float(fields: &mut Fields<'_>) -> Result<f32, FieldError> {
    fields.small().map(f32::from_bits)
}

fn put_choice<T: PartialEq>(out: &mut Vec<u8>, all: &[T], value: &T) {
    put_varint(
        out,
        all.iter().take_while(|other| *other != value).count() as u64,
    );
}

fn choice<T: Copy>(fields: &mut Fields<'_>, all: &[T]) -> Result<T, FieldError> {
    all.get(fields.index()?)
        .copied()
        .ok_or(FieldError::OutOfRange)
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    put_varint(out, items.len() as u64);
    items.for_each(|item| put(out, item));
}

fn list<T, C: FromIterator<T>>(
    fields: &mut Fields<'_>,
    read: impl Fn(&mut Fields<'_>) -> Result<T, FieldError>,
) -> Result<C, FieldError> {
    (0..fields.index()?).map(|_| read(fields)).collect()
}
