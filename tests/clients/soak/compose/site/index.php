<?php
// Stores an upload, and lists all with their checksums.
$db = new PDO('sqlite:/data/site.db');
$db->exec('PRAGMA journal_mode = WAL; CREATE TABLE IF NOT EXISTS uploads (name TEXT PRIMARY KEY)');
foreach ($_FILES as $file) {
    move_uploaded_file($file['tmp_name'], "/uploads/$file[name]");
    $db->prepare('REPLACE INTO uploads VALUES (?)')->execute([$file['name']]);
}
echo 'site runs version ', getenv('VERSION'), "\n";
foreach ($db->query('SELECT name FROM uploads') as [$name]) {
    echo "site has upload $name ", md5_file("/uploads/$name"), "\n";
}
