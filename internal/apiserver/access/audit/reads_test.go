package audit

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
)

func TestOnlyEqualReadsAreMerged(t *testing.T) {
	var f folder
	read := func(stack int) bool {
		path := fmt.Sprintf("/skep/stacks/s%d/values", stack)
		return f.fold(skepapi.Audited{Client: "ci", Method: "GET", Path: path, Status: 200}, time.Now())
	}

	for stack := range 4 * maxDistinct {
		if read(stack) {
			t.Fatalf("the first read of stack %d is not recorded", stack)
		}
	}
	if !read(0) {
		t.Error("a repeated read is recorded again")
	}
}
