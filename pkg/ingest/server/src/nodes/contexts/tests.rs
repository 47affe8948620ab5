use http::{Request, header};
use http_body_util::BodyExt as _;
use proptest::prelude::*;
use tokio::runtime::Builder;
use tokio::time::advance;

use super::*;
use crate::grpc::{self, PREFIX_BYTES, accept_call};
use crate::nodes::{NODE_ENCODING, compress};

const MAX_MESSAGE_BYTES: usize = 100_000;

/// A call on its way.
struct Call<'a> {
    tenant: TenantId,
    /// `None` once the sender has stopped waiting.
    context: Option<ContextInUse<'a>>,
    headers: HeaderMap,
    message: Bytes,
    body: Bytes,
}

#[derive(Clone, Debug)]
enum Step {
    /// Sends a message of a tenant, with a seed and a length.
    Send(usize, u64, u64),
    /// Delivers one of the calls so far, maybe again. Its response may be lost.
    Deliver(prop::sample::Index, bool),
    Wait(u64),
    RestartReceiver,
}

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("tenant-{number}")).unwrap()
}

/// Returns text that compresses well only with the same text as its context.
fn text(seed: u64, words: u64) -> Bytes {
    let word = |n| format!("{:x}", ContextKey::new(&tenant(0), (seed, n)).1);
    (0..words).map(word).collect::<String>().into()
}

fn send(sender: &Contexts, tenant: TenantId, message: Bytes) -> Call<'_> {
    let context = sender.begin_call(ContextKey::new(&tenant, "receiver"));
    let (mut headers, mut earlier) = (HeaderMap::new(), &[][..]);
    if let Some(context) = &context {
        context.write(&mut headers);
        earlier = context.bytes();
    }
    let frames = compress(std::slice::from_ref(&message), earlier);
    let content = frames.as_deref().unwrap_or(&message);
    let prefix = grpc::prefix_with_flag(content.len(), frames.is_some());
    Call {
        body: [&prefix[..], content].concat().into(),
        tenant,
        context,
        headers,
        message,
    }
}

/// Returns the headers of the response, and the message as the receiver has read it.
async fn deliver(receiver: &Contexts, call: &Call<'_>) -> Result<(HeaderMap, Bytes), Status> {
    let mut request = Request::post("/")
        .header(header::CONTENT_TYPE, grpc::CONTENT_TYPE)
        .header(grpc::ENCODING, NODE_ENCODING)
        .body(Body::from(call.body.clone()))
        .unwrap();
    request.headers_mut().extend(call.headers.clone());
    let key = Some(ContextKey::new(&call.tenant, "sender"));
    let response = accept_call(request, MAX_MESSAGE_BYTES, |parts, body| async move {
        let echo = |message| std::future::ready(Ok(message));
        receiver.unary(key, &parts.headers, body, echo).await
    });
    let (parts, body) = response.await.into_parts();
    if let Some(status) = Status::from_header_map(&parts.headers) {
        return Err(status);
    }
    let echo = body.collect().await.unwrap().to_bytes();
    Ok((parts.headers, echo.slice(PREFIX_BYTES..)))
}

/// Makes a call without faults, and returns its size.
async fn push(sender: &Contexts, receiver: &Contexts, number: usize, message: Bytes) -> usize {
    let call = send(sender, tenant(number), message);
    let (headers, echo) = deliver(receiver, &call).await.unwrap();
    assert!(echo == call.message);
    call.context.unwrap().finish_call(&call.message, &headers);
    call.body.len()
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..2_usize, 0..3_u64, 0..3_000_u64).prop_map(|(a, b, c)| Step::Send(a, b, c)),
        8 => (any::<prop::sample::Index>(), prop::bool::weighted(0.2)).prop_map(|(a, b)| Step::Deliver(a, b)),
        1 => (0..300_u64).prop_map(Step::Wait),
        1 => Just(Step::RestartReceiver),
    ]
}

async fn run(steps: Vec<Step>) {
    let (sender, mut receiver) = (Contexts::default(), Contexts::default());
    let mut calls = Vec::new();
    for step in steps {
        match step {
            Step::Send(number, seed, words) => {
                calls.push(send(&sender, tenant(number), text(seed, words)));
            }
            Step::Deliver(_, _) if calls.is_empty() => {}
            Step::Deliver(index, is_lost) => {
                // Mostly a recent call, so that sequences get long.
                let age = index.index(calls.len().min(3));
                let call = calls.iter_mut().nth_back(age).unwrap();
                let waiting = call.context.take().filter(|_| !is_lost);
                match deliver(&receiver, call).await {
                    Ok((headers, echo)) => {
                        assert!(echo == call.message);
                        if let Some(context) = waiting {
                            context.finish_call(&call.message, &headers);
                        }
                    }
                    Err(status) => assert!(ContextInUse::is_unknown(&status), "{status}"),
                }
            }
            Step::Wait(seconds) => {
                advance(Duration::from_secs(seconds)).await;
                for call in &mut calls {
                    call.context = None;
                }
            }
            Step::RestartReceiver => receiver = Contexts::default(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The model is the message as it was sent.
    #[test]
    fn forall_lost_late_and_repeated_calls_a_message_arrives_whole_or_asks_to_be_sent_again(
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let mut runtime = Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(run(steps));
    }
}

#[tokio::test]
async fn only_its_own_earlier_pushes_shorten_those_of_a_tenant() {
    let (sender, receiver, message) = (Contexts::default(), Contexts::default(), text(1, 500));
    let first = push(&sender, &receiver, 1, message.clone()).await;
    assert_eq!(push(&sender, &receiver, 2, message.clone()).await, first);
    assert!(push(&sender, &receiver, 1, message).await < first / 50);
}

#[tokio::test]
async fn overlapping_call_leaves_the_context_alone() {
    let (sender, receiver, message) = (Contexts::default(), Contexts::default(), text(1, 500));
    let [first, second] = [(); 2].map(|()| send(&sender, tenant(1), message.clone()));
    let (headers, _) = deliver(&receiver, &first).await.unwrap();
    deliver(&receiver, &second).await.unwrap();
    first.context.unwrap().finish_call(&message, &headers);
    assert!(push(&sender, &receiver, 1, message).await < second.body.len() / 50);
}

#[tokio::test]
async fn late_call_leaves_a_newer_context_alone() {
    let (sender, receiver, message) = (Contexts::default(), Contexts::default(), text(1, 500));
    let mut late = send(&sender, tenant(1), text(2, 500));
    late.context = None;
    let first = push(&sender, &receiver, 1, message.clone()).await;
    deliver(&receiver, &late).await.unwrap();
    assert!(push(&sender, &receiver, 1, message).await < first / 50);
}

#[tokio::test]
async fn limit_applies_to_the_decompressed_size() {
    let message = Bytes::from(vec![7; MAX_MESSAGE_BYTES + 1]);
    let sender = Contexts::default();
    let call = send(&sender, tenant(1), message);
    assert!(call.body.len() < 100);
    let status = deliver(&Contexts::default(), &call).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
}

#[tokio::test(start_paused = true)]
async fn tenants_share_the_budget_equally_and_idle_ones_free_it() {
    let (contexts, message) = (Contexts::default(), [7; MAX_CONTEXT_BYTES]);
    let keep = |number| {
        let context = contexts.begin_call(ContextKey::new(&tenant(number), 0));
        let kept = contexts.keep(&context.unwrap().context, &message, usize::MAX);
        assert!(contexts.0.lock().bytes <= BUDGET_BYTES);
        kept
    };
    let mut sizes = Vec::new();
    for _ in 0..10 {
        sizes = (0..1_024).map(keep).collect();
    }
    assert_eq!(sizes, [Some(BUDGET_BYTES / 1_024); 1_024]);
    advance(3 * LIFETIME).await;
    assert_eq!(keep(0), Some(MAX_CONTEXT_BYTES));
    assert_eq!(contexts.0.lock().entries.len(), 1);
    let kept = (0..9_000).filter_map(keep).count();
    assert_eq!(kept, BUDGET_BYTES / STEP_BYTES);
}
