//! Faults of a simulated generator: lost, late and early responses.

use super::*;

/// Injects the faults of a node into a push.
pub(super) async fn inject_faults(
    State(node): State<Node>,
    request: Request,
    next: Next,
) -> Response {
    let Inner {
        name,
        world,
        network,
        faults,
        gossip,
        number,
        ..
    } = &*node.0;
    let wait = async |millis: &AtomicU64| {
        let millis = millis.load(Ordering::SeqCst);
        if millis > 0 {
            sleep(Duration::from_millis(millis)).await;
            network.wait_until_running(name).await;
        }
    };
    if world.has(Bug::RespondsBeforeApplying) && request.uri().path() != NODE_TAKE_ALL_EDGES {
        return respond_before_applying(node.clone(), request, next).await;
    }
    wait(&faults.before_millis).await;
    let mut response = apply(&node, request, next).await;
    wait(&faults.after_millis).await;
    let lost = &faults.responses_to_lose;
    let one_less = |results: u64| results.checked_sub(1);
    let is_lost = lost.fetch_update(Ordering::SeqCst, Ordering::SeqCst, one_less);
    if is_lost.is_ok() {
        world.log(format!("{name} loses a response"));
        network.reset_all(name);
    }
    if world.has(Bug::DeniesAppliedPushes) && gossip.is_leaving(*number) {
        let why = NotApplied::Leaving.grpc_status();
        response = why.into_http();
        debug_assert!(response.headers().contains_key(NOT_APPLIED_HEADER));
    }
    response
}

/// Applies a push, and records the result.
async fn apply(node: &Node, request: Request, next: Next) -> Response {
    let Inner { name, world, .. } = &*node.0;
    let process = node
        .0
        .process
        .lock()
        .as_ref()
        .map(|process| process.incarnation);
    let (parts, body) = request.into_parts();
    let headers = parts.headers.clone();
    let Ok(body) = to_bytes(body, usize::MAX).await else {
        // The sender has disconnected.
        return Response::new(Body::empty());
    };
    if parts.uri.path() == NODE_TAKE_ALL_EDGES {
        let response = next.run(Request::from_parts(parts, Body::from(body))).await;
        world.log(format!("{name} takes edges: {}", result_of(&response)));
        return response;
    }
    // The CPU time is spent even if the sender gives up meanwhile.
    let done_at = node.0.faults.cpu.lock().as_mut().map(|(speed, done_at)| {
        *done_at = Instant::now().max(*done_at)
            + Duration::from_secs_f64(body.len() as f64 / *speed as f64);
        *done_at
    });
    if let Some(done_at) = done_at {
        tokio::time::sleep_until(done_at).await;
    }
    let is_all = parts.uri.path() == NODE_PUSH_ALL;
    let shares = shares(is_all, body.slice(FRAME.min(body.len())..));
    let response = next.run(Request::from_parts(parts, Body::from(body))).await;
    let (response, results) = match is_all && result_of(&response) == APPLIED {
        true => results_of_batch(response).await,
        false => {
            let result = result_of(&response);
            (response, vec![result; shares.len()])
        }
    };
    for (share, result) in shares.into_iter().zip(results) {
        if result != APPLIED && !result.starts_with("code") {
            world.span_audit().rejected(name, &headers);
        }
        if let Some(incarnation) = process
            && result == APPLIED
        {
            let process = (Arc::clone(name), incarnation);
            world.span_audit().applied(process, &headers, share);
        }
        world.log(format!("{name} responds to a push: {result}"));
    }
    response
}

/// Returns the pushes in a message.
fn shares(is_all: bool, message: Bytes) -> Vec<Bytes> {
    if !is_all {
        return vec![message];
    }
    let cluster::Pushes {
        lengths,
        mut messages,
    } = cluster::Pushes::decode(message).unwrap();
    let share = |length: &u32| messages.split_to(usize::try_from(*length).unwrap());
    lengths.iter().map(share).collect()
}

/// Returns the result of each push of a batch.
async fn results_of_batch(response: Response) -> (Response, Vec<String>) {
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap();
    let trailers = body.trailers().cloned().unwrap_or_default();
    let framed = body.to_bytes();
    let decoded = cluster::PushAnswers::decode(framed.slice(FRAME..)).unwrap();
    let results = decoded.answers.into_iter().map(|result| {
        if result.code == 0 {
            APPLIED.to_owned()
        } else if result.not_applied.is_empty() {
            format!("code {}", result.code)
        } else {
            result.not_applied
        }
    });
    let results = results.collect();
    (
        Response::from_parts(parts, body_of(framed, trailers)),
        results,
    )
}

fn body_of(framed: Bytes, trailers: HeaderMap) -> Body {
    let frames = [
        Ok::<_, Infallible>(Frame::data(framed)),
        Ok(Frame::trailers(trailers)),
    ];
    Body::new(StreamBody::new(futures_util::stream::iter(frames)))
}

/// Returns the result in the headers of a response. An applied push has its status in the trailers.
fn result_of(response: &Response) -> String {
    let header = |name| {
        let value = response.headers().get(name)?;
        value.to_str().ok()
    };
    let not_applied = header(NOT_APPLIED_HEADER);
    let code = header("grpc-status").map(|code| format!("code {code}"));
    let code = code.unwrap_or(APPLIED.to_owned());
    not_applied.map_or(code, str::to_owned)
}

/// Responds to a push at once, and applies it later.
async fn respond_before_applying(node: Node, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let is_all = parts.uri.path() == NODE_PUSH_ALL;
    let outcomes = shares(is_all, body.slice(FRAME..))
        .into_iter()
        .map(|share| {
            let request = ExportTraceServiceRequest::decode(share);
            cluster::PushOutcome {
                spans: request.map_or(0, |request| crate::clients::spans_of(&request)),
                ..Default::default()
            }
        });
    let message = match is_all {
        true => cluster::PushAnswers {
            answers: outcomes
                .map(|outcome| cluster::PushAnswer {
                    outcome: Some(outcome),
                    ..Default::default()
                })
                .collect(),
        }
        .encode_to_vec(),
        false => outcomes.last().unwrap_or_default().encode_to_vec(),
    };
    let request = Request::from_parts(parts, Body::from(body));
    let tasks = node
        .0
        .process
        .lock()
        .as_ref()
        .map(|process| process.tasks.clone());
    if let Some(tasks) = tasks {
        tasks.spawn(async move {
            sleep(Duration::from_secs(1)).await;
            let _ = apply(&node, request, next).await;
        });
    }
    let mut framed = vec![0];
    framed.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
    framed.extend_from_slice(&message);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
    Response::builder()
        .header("content-type", "application/grpc")
        .body(body_of(framed.into(), trailers))
        .unwrap()
}
