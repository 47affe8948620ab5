//! Tokens for the IAM login of Amazon MSK: a presigned URL in base64.
//!
//! `object_store` presigns only URLs of S3. Source:
//! <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring_crypto::digest::{SHA256, digest};
use ring_crypto::hmac;
use settings::Secret;

use super::super::BearerToken;
use super::{CredentialsError, Signer};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The lifetime of a signature, as in AWS's libraries.
const LIFETIME: Duration = Duration::from_mins(15);

/// The characters that a canonical query escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

impl Signer {
    /// Returns a token for brokers in the signer's region.
    pub(in super::super) async fn msk_token(
        &self,
        now: SystemTime,
    ) -> Result<BearerToken, CredentialsError> {
        let keys = self.fetch().await?;
        let url = presigned_url(&keys.credential, &self.region, now);
        Ok(BearerToken {
            value: Secret::new(URL_SAFE_NO_PAD.encode(url)),
            // A token is invalid as soon as its keys expire.
            lifetime: Some(keys.lifetime.min(LIFETIME)),
        })
    }
}

fn presigned_url(credential: &AwsCredential, region: &str, now: SystemTime) -> String {
    let time = humantime::format_rfc3339_seconds(now)
        .to_string()
        .replace(['-', ':'], "");
    let scope = format!("{time:.8}/{region}/kafka-cluster/aws4_request");
    let host = format!("kafka.{region}.amazonaws.com");
    // The signature needs the parameters in the order of their names.
    let parameters = [
        ("Action", Some("kafka-cluster:Connect".to_owned())),
        ("X-Amz-Algorithm", Some(ALGORITHM.to_owned())),
        (
            "X-Amz-Credential",
            Some(format!("{}/{scope}", credential.key_id)),
        ),
        ("X-Amz-Date", Some(time.clone())),
        ("X-Amz-Expires", Some(LIFETIME.as_secs().to_string())),
        ("X-Amz-Security-Token", credential.token.clone()),
        ("X-Amz-SignedHeaders", Some("host".to_owned())),
    ];
    let pairs = parameters.into_iter().filter_map(|(name, value)| {
        Some(format!("{name}={}", utf8_percent_encode(&value?, ESCAPED)))
    });
    let query = pairs.collect::<Vec<_>>().join("&");
    let hash = |text: &str| hex(digest(&SHA256, text.as_bytes()).as_ref());
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hash(""));
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let key = scope.split('/').fold(secret, |key, part| sign(&key, part));
    let signed = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(&request));
    let signature = hex(&sign(&key, &signed));
    format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=spanmill")
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The expected URLs are from aws-msk-iam-sasl-signer-python, with these keys and this time.
    #[test]
    fn signs_like_the_library_of_aws() {
        let cases = [
            (
                None,
                "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
                 &X-Amz-Algorithm=AWS4-HMAC-SHA256\
                 &X-Amz-Credential=AKIDEXAMPLE%2F20231114%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
                 &X-Amz-Date=20231114T221320Z\
                 &X-Amz-Expires=900\
                 &X-Amz-SignedHeaders=host\
                 &X-Amz-Signature=52acff35aa114d5036568e29104fdd83784be5c943a69070734010139ad342f7\
                 &User-Agent=spanmill",
            ),
            (
                Some("a/b+c="),
                "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
                 &X-Amz-Algorithm=AWS4-HMAC-SHA256\
                 &X-Amz-Credential=AKIDEXAMPLE%2F20231114%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
                 &X-Amz-Date=20231114T221320Z\
                 &X-Amz-Expires=900\
                 &X-Amz-SignedHeaders=host\
                 &X-Amz-Security-Token=a%2Fb%2Bc%3D\
                 &X-Amz-Signature=b866f16fd4db5d8f0ae4380a823d8cbf7d807dc30b5412d871ccb58f6e819da3\
                 &User-Agent=spanmill",
            ),
        ];
        for (session, expected) in cases {
            let credential = AwsCredential {
                key_id: "AKIDEXAMPLE".to_owned(),
                secret_key: "not-a-secret".to_owned(),
                token: session.map(str::to_owned),
            };
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
            let url = presigned_url(&credential, "eu-west-1", now);
            assert_eq!(
                BTreeSet::from_iter(url.split('&')),
                BTreeSet::from_iter(expected.split('&'))
            );
        }
    }
}
