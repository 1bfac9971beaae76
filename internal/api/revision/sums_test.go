package revision

import "testing"

// Swarms have stored such sums. This one is from Python's hashlib.scrypt.
func TestTheSumOfASecretNeverChanges(t *testing.T) {
	sum, err := SecretSum([]byte("secret"), "name", "swarm")
	if err != nil || sum != "afb84e7e3486" {
		t.Errorf("got %q, %v", sum, err)
	}
}
