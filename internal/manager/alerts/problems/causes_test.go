package problems

import "testing"

func TestAServiceIsNamedOnlyByAWholeWord(t *testing.T) {
	for text, want := range map[string]bool{
		"DB_HOST=db": true, "URL=postgres://app:pw@db:5432/app": true, "--host=tasks.db": true,
		"TOPIC=feedback": false, "HOST=db-replica": false, "HOST=other_db": false,
	} {
		if got := hasName(text, "db"); got != want {
			t.Errorf("%q names db: %t, want %t", text, got, want)
		}
	}
}
