// Package raftlog replicates the entries of package store by Raft. It has the log and the
// snapshots, which are encrypted, combines proposals, and reports members and the leader. It does
// not interpret entries, and it gets its listener and dialer from the caller. Package membership
// creates the Log of a manager. Package control and the control loops propose through it.
package raftlog
