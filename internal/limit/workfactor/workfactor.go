// Package workfactor says how expensive the hashes of passwords and secrets are, which limits how fast they can be
// guessed.
package workfactor

import "sync/atomic"

// Factors has a work factor for each use. Other values of SecretSum or TargetSecret would change what swarms have
// stored.
type Factors struct {
	Password     int // bcrypt's cost: about a quarter of a second for each attempt
	SecretSum    int // scrypt's N, for the checksums of a stack's secrets
	TargetSecret int // the iterations of PBKDF2, for the passphrase of a backup target
	SwarmBackup  int // the logarithm of scrypt's N, for the passphrase of `swarm backup`
}

var lowered atomic.Bool

// Get returns the work factors of this process.
func Get() Factors {
	if lowered.Load() {
		return Factors{Password: 4, SecretSum: 16, TargetSecret: 16, SwarmBackup: 4}
	}

	return Factors{Password: 12, SecretSum: 1 << 14, TargetSecret: 600_000, SwarmBackup: 18}
}

// LowerForTests makes all later hashes of this process cheap. Only the TestMain of a package that computes many may
// call it, which test/architecture checks.
func LowerForTests() { lowered.Store(true) }
