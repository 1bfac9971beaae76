<?php
require 'db.php';

echo 'closed the day with ', db()->query('SELECT COUNT(*) FROM entries')->fetch_column(), " rows\n";
