//! Certificate parsing, and the checks before a certificate is replaced.

use rcgen::{CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};

use super::*;

/// A certificate for these hosts, valid from 1 January of `from` to 31 December of `to`.
fn issued(hosts: &[&str], (from, to): (i32, i32)) -> Vec<u8> {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.not_before = date_time_ymd(from, 1, 1);
    params.not_after = date_time_ymd(to, 12, 31);
    let key = KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().der().to_vec()
}

fn certificate(hosts: &[&str], years: (i32, i32)) -> Certificate {
    Certificate::read(&issued(hosts, years)).unwrap()
}

fn at(text: &str) -> Timestamp {
    text.parse().unwrap()
}

#[test]
fn both_time_formats_names_and_addresses_are_parsed() {
    let expected = Certificate {
        not_before: at("1999-01-01T00:00:00Z"),
        not_after: at("2051-12-31T00:00:00Z"),
        hosts: ["node.example", "10.0.0.1", "::1"].map(String::from).into(),
        is_for_servers: true,
    };
    let read = certificate(&["Node.example", "10.0.0.1", "::1"], (1999, 2051));
    assert_eq!(read, expected);
    assert_eq!(certificate(&[], (2026, 9999)).not_after, Timestamp::MAX);
}

#[test]
fn unusual_values_in_a_valid_certificate_are_accepted() {
    let mut params = CertificateParams::new(["a".to_owned()]).unwrap();
    params.not_before = date_time_ymd(1960, 1, 1);
    params.serial_number = Some(vec![0x7f; 30].into());
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::Other(vec![1, 3, 6, 1, 4, 1, 32473, u64::MAX]),
        ExtendedKeyUsagePurpose::ServerAuth,
    ];
    params.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 999, 1], vec![5, 0])];
    let issued = params.self_signed(&KeyPair::generate().unwrap()).unwrap();

    let read = Certificate::read(issued.der()).unwrap();
    assert_eq!(read.not_before, at("1960-01-01T00:00:00Z"));
    assert_eq!(read.hosts, ["a"]);
    assert!(read.is_for_servers);
}

#[test]
fn a_truncated_certificate_is_rejected() {
    let whole = issued(&["node.example"], (2026, 2027));
    for length in 0..whole.len() {
        assert_eq!(Certificate::read(&whole[..length]), None, "{length}");
    }
}

#[test]
fn a_certificate_outside_its_validity_replaces_only_itself() {
    let follows = |years, now| {
        let present = certificate(&["a"], (2020, 2021));
        certificate(&["a"], years).check_replacement(&present, "a", at(now))
    };
    assert_eq!(follows((2027, 2027), "2026-12-31T23:59:30Z"), Ok(()));
    let early = follows((2027, 2027), "2026-12-31T23:58:00Z").unwrap_err();
    assert_eq!(early, "it is not valid before 2027-01-01T00:00:00Z");
    let late = follows((2027, 2027), "2027-12-31T00:00:01Z").unwrap_err();
    assert_eq!(late, "it expired at 2027-12-31T00:00:00Z");
    assert_eq!(follows((2020, 2021), "2027-01-01T00:00:00Z"), Ok(()));
}

#[test]
fn a_replacement_for_another_host_is_rejected() {
    let cases: [(&[&str], &[&str], bool); 9] = [
        (&["10.0.0.1", "one.example"], &["10.0.0.1"], true),
        (&["10.0.0.1", "all.example"], &["10.0.0.2", "all.example"], false),
        (&["wrong.example"], &["10.0.0.1"], true),
        (&["one.example", "old.example"], &["one.example"], true),
        (&["one.example"], &["*.example"], true),
        (&["*.example"], &["one.example"], true),
        (&["one.example"], &["two.example"], false),
        (&["192.0.2.1"], &[], false),
        (&[], &["one.example"], true),
    ];
    for (present, next, may) in cases {
        let present = certificate(present, (2026, 2027));
        let next = certificate(next, (2026, 2028));
        let checked = next.check_replacement(&present, "10.0.0.1", at("2027-06-01T00:00:00Z"));
        assert_eq!(checked.is_ok(), may, "{next:?} after {present:?}");
    }
}

#[test]
fn a_chain_is_valid_only_while_all_its_certificates_are() {
    let chain = [issued(&["a"], (2026, 2030)), issued(&[], (2027, 2028))];
    let chain = Certificate::read_chain(&chain).unwrap();
    assert_eq!(chain, certificate(&["a"], (2027, 2028)));
}

#[test]
fn a_replacement_that_is_only_for_clients_is_rejected() {
    let replaces = |purposes| {
        let mut params = CertificateParams::new(["a".to_owned()]).unwrap();
        params.extended_key_usages = purposes;
        let next = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let present = certificate(&["a"], (2026, 2027));
        let next = Certificate::read(next.der()).unwrap();
        next.check_replacement(&present, "a", at("2027-01-01T00:00:00Z"))
    };
    let client = ExtendedKeyUsagePurpose::ClientAuth;
    let server = ExtendedKeyUsagePurpose::ServerAuth;
    assert_eq!(replaces(vec![client.clone(), server]), Ok(()));
    assert!(replaces(vec![client]).unwrap_err().contains("serverAuth"));
}
