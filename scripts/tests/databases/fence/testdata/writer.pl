use strict;
use warnings;
use DBI;
use Time::HiRes 'sleep';

my $db = DBI->connect('dbi:Pg:', undef, undef, {RaiseError => 1});
for (1 .. 10_000) {
    $db->do($ENV{WRITE});
    $db->begin_work;
    $db->do($ENV{WRITE});
    sleep 0.01;
    $db->commit;
    sleep 0.01;
}
