//! Browser forms whose policy pins each of their fields.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_model::auth::signature_v2::V2Signature;
use minikv_model::auth::signature_v4::{SigningKey, SigningScope};
use minikv_model::object::dates;

use super::signed::{ACCESS_KEY, Part, SECRET_KEY, Signed, SignedElement, Spot};

impl Signed {
    /// A form whose policy pins each of its fields.
    pub fn fill_form(&mut self, now: u64) {
        let date = dates::amz_date(now);
        let scope = SigningScope {
            date: date[..8].to_owned(),
            region: "us-east-1".to_owned(),
            service: "s3".to_owned(),
        };
        let credential = format!("{ACCESS_KEY}/{}", scope.text());
        let fields = [
            ("key", "form"),
            ("content-type", "text/plain"),
            ("x-amz-meta-colour", "blue"),
            ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
            ("x-amz-credential", &credential),
            ("x-amz-date", &date),
        ];
        let policy = policy_of(&fields);
        let signature = SigningKey::derive(SECRET_KEY, &scope).sign_policy(&policy);
        let of_signature = [
            ("policy", &*policy),
            ("x-amz-signature", signature.as_str()),
        ];
        self.write_form(&fields, &of_signature);
        let others = vec![dates::amz_date(now - 1)];
        self.spot(SignedElement::Date, Part::Body, &date, others);
        self.claim_spots(Part::Body, now, "s3", signature.as_str());
    }

    pub fn fill_form_v2(&mut self) {
        let fields = [
            ("key", "form"),
            ("content-type", "text/plain"),
            ("x-amz-meta-colour", "blue"),
        ];
        let policy = policy_of(&fields);
        let signature = V2Signature::of(SECRET_KEY, policy.as_bytes())
            .as_str()
            .to_owned();
        let of_signature = [
            ("AWSAccessKeyId", ACCESS_KEY),
            ("policy", &*policy),
            ("signature", &*signature),
        ];
        self.write_form(&fields, &of_signature);
        self.key_and_signature(Part::Body, &signature);
    }

    fn write_form(&mut self, fields: &[(&str, &str)], of_signature: &[(&str, &str)]) {
        let file = std::mem::take(&mut self.message.body);
        let mut body = String::new();
        for (name, value) in fields.iter().chain(of_signature) {
            body.push_str(&format!(
                "--X\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"
            ));
        }
        body.push_str(
            "--X\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n",
        );
        self.message.body = [body.as_bytes(), &file, b"\r\n--X--\r\n"].concat();
        self.header("content-type", "multipart/form-data; boundary=X");
        for (name, value) in fields.iter().take(3) {
            let text = format!("name=\"{name}\"\r\n\r\n{value}\r\n");
            self.spot(SignedElement::Header, Part::Body, &text, Vec::new());
            let Some(Spot { range, .. }) = self.spots.last_mut() else {
                continue;
            };
            *range = range.end - 2 - value.len()..range.end - 2;
        }
        let policy = of_signature.iter().find(|(name, _)| *name == "policy");
        self.spot(
            SignedElement::Body,
            Part::Body,
            policy.unwrap().1,
            Vec::new(),
        );
    }
}

fn policy_of(fields: &[(&str, &str)]) -> String {
    let pinned: String = fields
        .iter()
        .map(|(name, value)| format!("{{\"{name}\":\"{value}\"}},"))
        .collect();
    BASE64.encode(format!(
        "{{\"expiration\":\"2099-01-01T00:00:00Z\",\"conditions\":[{pinned}{{\"bucket\":\"bucket\"}}]}}"
    ))
}
