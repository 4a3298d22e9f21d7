//! Which server and which credentials the AWS files select. No request is made.

use super::profile::resolve;
use super::variables::{Variables, url};

const KEYS: &str = "aws_access_key_id = A\naws_secret_access_key = a/+=\n";

/// Resolves the files with the `NAME=value` words of `given`, each prefixed with `AWS_`. Returns the values
/// of the variables `shown` and then the warnings, or the error.
fn outcome(config: &str, credentials: &str, given: &str, shown: &str) -> String {
    let home = tempfile::tempdir().expect("a directory");
    let aws = home.path().join(".aws");
    std::fs::create_dir(&aws).expect("created");
    for (name, text) in [("config", config), ("credentials", credentials)] {
        std::fs::write(aws.join(name), text).expect("written");
    }
    let pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
    let mut variables: Variables =
        pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())).collect();
    variables.insert("HOME".to_owned(), home.path().display().to_string());
    let resolved = resolve(&variables).and_then(|it| url(&it.0, "AWS_ENDPOINT_URL").map(|_| it));
    resolved.map_or_else(
        |error| format!("error: {error}"),
        |(variables, warnings)| {
            let values = shown
                .split(' ')
                .map(|name| variables.get(&format!("AWS_{name}")).map_or("-", String::as_str));
            let warnings = warnings.iter().map(|warning| format!(" warning: {warning}"));
            Vec::from_iter(values).join(" ") + &warnings.collect::<String>()
        },
    )
}

/// Compares `got` with `want`, in which `…` stands for any text.
fn check(got: &str, want: &str, why: &str) {
    let matches = match want.split_once('…') {
        Some((start, part)) => got.starts_with(start) && got.contains(part),
        None => got == want,
    };
    assert!(matches, "{why:?}: {got}");
}

#[test]
fn the_profile_is_selected_as_by_the_aws_cli() {
    let config = "[default]\nendpoint_url = http://default\n[profile lab]\nendpoint_url = http://lab\n\
                  [lab]\nendpoint_url = http://ignored\n[profile \"my lab\"]\nendpoint_url = http://my\n\
                  [profile  wide] # two spaces\nendpoint_url = http://wide\n[bare]\nendpoint_url = http://bare\n";
    for (given, want) in [
        ("", "http://default"),
        ("PROFILE=", "http://default"),
        ("PROFILE=lab", "http://lab"),
        ("DEFAULT_PROFILE=lab", "http://lab"),
        ("PROFILE=lab DEFAULT_PROFILE=wide", "http://lab warning: …differ"),
        ("PROFILE=wide", "http://wide"),
        ("PROFILE=bare", "http://bare warning: …rename it to [profile bare]"),
        ("PROFILE=typo ACCESS_KEY_ID=C SECRET_ACCESS_KEY=c", "error: …\"typo\" is missing"),
        ("PROFILE=typo ACCESS_KEY_ID=C ENDPOINT_URL=http://own", "http://own warning: …is missing"),
        ("PROFILE=default CONFIG_FILE=/dev/null", "error: …is missing"),
        ("CONFIG_FILE=~/.aws/config", "http://default"),
        ("CONFIG_FILE=$HOME/${AWS_X}/config X=.aws", "http://default"),
        ("CONFIG_FILE=~/typo", "- warning: …does not exist"),
        ("ENDPOINT_URL=http://own", "http://own"),
        ("ENDPOINT_URL=http://own IGNORE_CONFIGURED_ENDPOINT_URLS=true", "-"),
    ] {
        check(&outcome(config, "", given, "ENDPOINT_URL"), want, given);
    }
    let sections = super::profile_file::parse(config).unwrap();
    assert!(sections.iter().any(|section| section.is("profile", "my lab")));
}

#[test]
fn only_the_endpoint_of_s3_is_used() {
    let services = "[default]\nendpoint_url = http://all\nservices = s\n[services s]\n";
    for (config, want) in [
        ("[default]\ndynamodb =\n  endpoint_url = http://db\n", "-"),
        ("[default]\nendpoint_url = http://a\nsqs = # local\n\tendpoint_url = http://q\n", "http://a"),
        ("[default]\ns3 =\n  addressing_style = path\nendpoint_url = http://a\n", "http://a"),
        ("[default]\nendpoint_url = http://a\ns3 =\n  endpoint_url = http://b\n", "http://a"),
        ("[default]\ns3 =\n  endpoint_url = http://b\n", "http://b warning: …plugin"),
        ("\u{feff}  [default]\r\n  ; note\r\n  Endpoint_URL: \"http://a\"\r\n", "http://a"),
        ("[default]\nnote = two\n  lines\nendpoint_url = http://a\n", "http://a"),
        ("[default]\nendpoint_url =\n", "-"),
        ("[DEFAULT]\nendpoint_url = http://a\n[default]\n", "http://a"),
        ("[profile default]\nendpoint_url = http://a\n[default]\nendpoint_url = http://b\n", "http://b"),
        ("[default]\nendpoint_url = http://a\n[profile default]\n", "http://a warning: …move its settings"),
        ("[default]\n[default]\nendpoint_url = http://a\n", "http://a"),
        ("[default]\nendpoint_url = http://a\nignore_configured_endpoint_urls = True\n", "-"),
        ("[default]\nendpoint_url = http://a\nendpoint_url = http://b\n", "error: …two values"),
        ("[default]\nendpoint_url = http://a/ # lab\n", "error: …comment"),
        ("[default]\nendpoint_url =\n  http://a\n", "error: …line 3"),
        ("[default]\nendpoint_url http://a\n", "error: …line 2"),
        ("[default]\nstray\nendpoint_url = http://a\n", "error: …line 2"),
        ("endpoint_url = http://a\n", "error: …section header"),
        (&format!("{services}s3 =\n  region =\n  endpoint_url = http://s3\n"), "http://s3"),
        (&format!("{services}s3 =\nendpoint_url = http://s3\nsts =\nendpoint_url = http://t\n"), "http://s3"),
        (&format!("{services}sts =\n  endpoint_url = http://t\n"), "http://all"),
        (&format!("{services}endpoint_url = http://s3\n"), "error: …below `s3 =`"),
    ] {
        check(&outcome(config, "", "", "ENDPOINT_URL"), want, config);
    }
    let config = format!("{services}s3 =\n  endpoint_url = http://s3\nsts =\n  endpoint_url = https://t\n");
    let got = outcome(&config, "[default]\nendpoint_url = http://b\n", "", "ENDPOINT_URL ENDPOINT_URL_STS");
    check(&got, "http://s3 https://t", "the services section precedes the credentials file");
}

#[test]
fn credentials_come_from_one_source() {
    let shown = "ACCESS_KEY_ID SECRET_ACCESS_KEY SESSION_TOKEN ROLE_ARN REGION";
    let old = "aws_access_key_id = O\naws_secret_access_key = o\naws_session_token = old\n";
    for (config, credentials, given, want) in [
        ("region = r", &*format!("{KEYS}aws_session_token = T"), "REGION=", "A a/+= T - r"),
        ("region = r", KEYS, "ACCESS_KEY_ID=C\n SECRET_ACCESS_KEY=c REGION=own", "C c - - own"),
        ("", &format!("{KEYS}aws_security_token = T"), "", "A a/+= T - -"),
        ("", "", "ACCESS_KEY_ID=C SECRET_ACCESS_KEY=c SECURITY_TOKEN=T", "C c T - -"),
        (old, "", "", "O o old - -"),
        (old, KEYS, "SESSION_TOKEN=stale", "A a/+= - - -"),
        ("region = r", "", "", "- - - - r"),
        ("role_arn = R", KEYS, "WEB_IDENTITY_TOKEN_FILE=token", "- - - R -"),
        ("role_arn = R\nweb_identity_token_file = token", "", "", "- - - R -"),
        ("credential_process = tool", KEYS, "", "A a/+= - - -"),
        ("credential_process = tool", "", "", "error: …export-credentials"),
        ("sso_session = s", "", "", "error: …export-credentials"),
        ("login_session = s", "", "", "error: …export-credentials"),
        ("role_arn = R\nsource_profile = lab", KEYS, "", "error: …uses role_arn"),
        ("", "aws_access_key_id = A", "", "error: …needs both"),
        ("", "", "ACCESS_KEY_ID=C\nD", "error: …AWS_ACCESS_KEY_ID has"),
    ] {
        let files = (format!("[profile lab]\n{config}"), format!("[lab]\n{credentials}"));
        let got = outcome(&files.0, &files.1, &format!("PROFILE=lab {given}"), shown);
        check(&got, want, &format!("{files:?} {given}"));
    }
}
