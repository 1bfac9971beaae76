<?php
// POST /rows?n=N stores the row N. GET /rows lists the rows that the worker has booked.
require 'db.php';

try {
    if ($_SERVER['REQUEST_URI'] === '/health') {
        echo "well\n";
    } elseif ($_SERVER['REQUEST_METHOD'] === 'POST') {
        $n = (int) $_GET['n'];
        db()->query("INSERT INTO entries (n) VALUES ($n)");
        echo "stored $n";
    } else {
        echo json_encode(array_map('intval', array_column(db()->query('SELECT n FROM entries WHERE booked')->fetch_all(), 0)));
    }
} catch (mysqli_sql_exception $e) {
    http_response_code(500);
    echo gethostname(), ': ', $e->getMessage();
}
