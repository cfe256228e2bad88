// What `kvctl doctor` reports.
