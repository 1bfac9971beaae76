package skepapi

import (
	"strconv"
	"strings"
)

// SlotOfName returns the slot in a name SERVICE.SLOT.ID that Task.Name has returned, or 0 if it has none.
func SlotOfName(name string) int {
	parts := strings.Split(name, ".")
	slot, _ := strconv.Atoi(parts[max(len(parts)-2, 0)])
	return slot
}

const formerTaskInfix = "-former-"

// FormerTaskRef returns what stands in a service's log for the id of a task that the managers no longer have. The docker
// command inspects the task of each line for its slot, and fails if there is none. Any manager can answer for this
// reference, since it has the slot in it.
func FormerTaskRef(id string, slot int) string { return id + formerTaskInfix + strconv.Itoa(slot) }

// ParseFormerTaskRef is the reverse of FormerTaskRef.
func ParseFormerTaskRef(ref string) (id string, slot int, ok bool) {
	id, number, _ := strings.Cut(ref, formerTaskInfix)
	slot, err := strconv.Atoi(number)
	return id, slot, err == nil && id != "" && !strings.Contains(id, ".") // the name of a task has dots
}
