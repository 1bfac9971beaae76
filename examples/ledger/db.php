<?php
// Opens a new connection, and so resolves the name "db" again. It does not retry.
function db(): mysqli
{
    return new mysqli('db', 'ledger', file_get_contents('/run/secrets/password'), 'ledger');
}
