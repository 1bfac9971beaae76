// Package english forms the phrases that the messages of several commands have.
package english

import "fmt"

// Count returns a number with its noun, such as "1 node" or "3 nodes". The noun must form its plural with an s.
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
