//! `examples/java`, which the Chinese guides quote. `Purchases.java` calls it.

use super::{ROOT, STARTS_WITHIN, blocks, ports, read};
use qiang_tests::{DATABASE_PASSWORD, DatabaseKind, free_port, run_within, skip_missing, succeeds};
use std::fs;
use std::path::Path;
use std::process::Command;

const EXAMPLE: &str = "examples/java/FlashSale.java";

#[test]
fn the_chinese_guides_show_the_code_of_the_java_program() {
    let code = read(EXAMPLE);
    assert!(blocks("docs/zh-CN/checkout.md", "java").len() >= 2);

    for page in ["checkout", "checkout-cart", "checkout-refunds"] {
        for block in blocks(&format!("docs/zh-CN/{page}.md"), "java") {
            assert!(code.contains(&block), "{EXAMPLE} lacks this of {page}.md:\n{block}");
        }
    }
}

#[test]
fn the_java_program_keeps_its_books_on_postgres() {
    play(DatabaseKind::Postgres, "postgresql", "postgresql.jar", "libpostgresql-jdbc-java");
}

#[test]
#[ignore = "repeats a slow test on another database; run ./dev nightly shops"]
fn the_java_program_keeps_its_books_on_mysql() {
    play(DatabaseKind::MySql, "mysql", "mariadb-java-client.jar", "libmariadb-java");
}

/// `jar` is the JDBC driver of Debian's `package`.
fn play(kind: DatabaseKind, scheme: &str, jar: &str, package: &str) {
    if !succeeds("javac", &["--release", "17", "--version"]) {
        return skip_missing("javac");
    }
    let driver = format!("/usr/share/java/{jar}");
    if !Path::new(&driver).exists() {
        return skip_missing(package);
    }
    let Some(database) = ports::start_database(kind) else {
        return;
    };

    let classes = tempfile::tempdir().expect("a temporary directory");
    compile(classes.path());

    // MySQL accepts a password without TLS only if the driver may fetch its public key.
    let options = format!("user=shop&password={DATABASE_PASSWORD}&allowPublicKeyRetrieval=true");
    let url = format!("jdbc:{scheme}://{}/shop?{options}", database.address());
    let class_path = format!("{}:{driver}", classes.path().display());
    let port = free_port();
    let java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &class_path];
    ports::play("java", &url, port, &[&java[..], &["Purchases", &port.to_string()]].concat());
}

fn compile(classes: &Path) {
    let library = fs::read_dir(format!("{ROOT}/clients/java/src/main/java/qiang/client"));
    let mut javac = Command::new("javac");
    javac
        .args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC"])
        .args(["--release", "17", "-encoding", "UTF-8"])
        .args(["-Xlint:all", "-Werror", "-d"])
        .arg(classes)
        .args(library.expect("the client").flatten().map(|it| it.path()))
        .args([EXAMPLE, "examples/java/Database.java"])
        .arg("tests/tests/black_box/shop/Purchases.java");
    run_within(javac.current_dir(ROOT), STARTS_WITHIN).ok();
}
