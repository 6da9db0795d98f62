<?php
// Stores an order, and lists all. The connection outlasts the request.
$db = new PDO('mysql:host=db;dbname=shop', 'shop', 'secret', [PDO::ATTR_PERSISTENT => true, PDO::ATTR_TIMEOUT => 2]);
if (isset($_POST['order'])) {
    $db->prepare('INSERT INTO orders VALUES (?)')->execute([$_POST['order']]);
}
echo 'web runs version ', getenv('VERSION'), "\n";
foreach ($db->query('SELECT DISTINCT name FROM orders') as [$name]) {
    echo "db has order $name\n";
}
