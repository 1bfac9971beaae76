<?php
// Creates the table, and books the new rows every second.
require 'db.php';

pcntl_async_signals(true);
pcntl_signal(SIGTERM, fn() => exit(0));
for (;; sleep(1)) {
    try {
        $db = db();
        $db->query('CREATE TABLE IF NOT EXISTS entries (n INT PRIMARY KEY, booked BOOL NOT NULL DEFAULT 0, KEY (booked))');
        $db->query('UPDATE entries SET booked = 1 WHERE booked = 0');
    } catch (mysqli_sql_exception $e) {
        error_log($e->getMessage());
    }
}
