//! Skiff and its own commands on a stock Debian 12.

use skiff_tests::guest::Debian;

use super::{checkout, package};

#[test]
fn the_demo_installs_docker_and_serves_the_shop() {
    checkout::the_demo_installs_docker_and_serves_the_shop(Debian::V12);
}

#[test]
fn an_installed_site_survives_the_distribution() {
    package::a_site_survives_the_distribution(Debian::V12);
}
