//! The tests that only `--long` runs, because each takes about a minute or more on two processors.
//!
//! Run them by name when you change what they cover.

/// `SUITE::TEST`, separated by white space.
const SLOW: &str = "
    clients::helm::a_release_is_upgraded_after_a_copy
    system::alerts::problems_and_their_end_are_told_once_whichever_servers_are_left
    system::apiserver::requests_get_the_answers_of_a_real_api_server
    system::applications::an_operators_deployment_comes_back_on_an_empty_machine
    system::applications::the_backup_of_a_claim_counts_as_one_of_its_replica
    system::choice_model::a_restore_takes_the_history_that_was_chosen
    system::dashboard::a_large_set_is_shown_live
    system::data_model::volumes_follow_the_model_on_btrfs
    system::data_model::volumes_follow_the_model_on_xfs
    system::data_safety::copies::a_copy_keeps_its_data_and_tells_the_truth
    system::databases::postgres
    system::day_two::a_node_has_its_flags_gets_images_and_follows_its_server
    system::empty_sources::an_answer_does_not_accept_the_empty_data_that_its_claim_gets_later
    system::empty_sources::no_adoption_of_an_empty_volume_answers_for_its_claim
    system::empty_sources::no_restore_of_an_unanswered_reinstallation_answers_it
    system::examples::the_examples_do_what_their_readmes_say
    system::firewalls::firewalld_keeps_its_word
    system::firewalls::ufw_keeps_its_word
    system::machines::machines_outlast_the_server_leave_and_come_back
    system::members::a_copy_of_one_claim_does_not_hide_the_danger_of_restoring_another
    system::members::a_recovery_restores_nothing_into_a_claim_that_is_being_deleted
    system::members::a_replica_goes_back_alone_only_by_the_id_of_the_plan
    system::named_disks::a_machine_that_has_forgotten_its_disks_starts_no_pod_on_an_earlier_one
    system::named_disks::pods_and_moves_go_where_the_disk_has_room
    system::own_etcd::a_single_server_becomes_three_and_comes_back_from_each_loss
    system::own_etcd::neither_a_snapshot_nor_a_copied_disk_runs_a_fenced_pod_twice
    system::promises::no_more_is_lost_than_was_promised
    system::recovery::a_second_recovery_from_the_same_backup_knows_the_first
    system::recovery::a_site_loses_a_node_a_server_two_servers_and_everything
    system::recovery::old_servers_that_boot_first_save_their_writes
    system::reinstallations::the_question_returns_with_the_empty_data
    system::repositories::a_restored_copy_leaves_the_backups_of_its_original_alone
    system::repositories::a_spread_set_goes_into_a_bucket_and_comes_back
    system::repository_model::every_listed_backup_can_be_restored
    system::restores::parts_of_a_backup_come_back
    system::safety::the_answer_and_restores_follow_what_a_repository_has
    system::sandboxes::an_operator_comes_along_if_it_is_allowed
    system::sandboxes::redis_cluster_and_etcd_run_beside_their_originals
    system::servers::a_cluster_moves_into_etcd_and_back_while_its_pods_run
    system::servers::every_server_answers_alike_within_the_limits_of_etcd
    system::servers::two_servers_do_not_restore_one_claim_at_once
    system::set_identity::a_restore_gives_back_the_addresses_that_are_free
    system::set_volumes::a_copy_is_kept_apart_from_its_original
    system::set_volumes::a_copy_writes_neither_to_the_files_nor_to_the_bucket_of_its_original
    system::set_volumes::nothing_from_a_read_only_repository_runs_open_or_on_the_network_volumes_of_its_original
    system::site_addresses::floating_addresses_answer_outsiders_and_move
    system::upgrades::a_release_reaches_all_machines_and_a_broken_one_none
    system::volume_heirs::a_recovery_prefers_the_data_before_a_restored_local_backup_to_an_empty_claim
";

/// The names of those in a suite.
pub fn of(suite: &str) -> Vec<&'static str> {
    SLOW.split_whitespace().filter_map(|test| test.strip_prefix(suite)?.strip_prefix("::")).collect()
}
