"""Upgrades from the packages of the release in /out/released, in a container of their own."""

import checks

CHECKS = [checks.packages_install_and_start_nothing, checks.the_target_starts_a_cluster,
          checks.released_programs_come_back_and_are_upgraded_again, checks.stopping_the_target_stops_everything,
          checks.removal_stops_and_purge_keeps_the_data]
