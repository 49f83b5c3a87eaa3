create table subscribers (id integer primary key);
-- A job can run twice, so there may be two rows with one job id.
create table mails (subscriber integer not null, job text not null, trace text not null);
create table reports (reached integer not null, trace text not null);
