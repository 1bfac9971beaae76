package top

import (
	"cmp"
	"slices"
	"strings"

	"github.com/charmbracelet/x/ansi"
)

// Styles. The terminal library omits colours if NO_COLOR is set, so selected and bad rows are also marked with > and !.
var (
	bold     = ansi.Style{}.Bold()
	faint    = ansi.Style{}.Faint()
	selected = ansi.Style{}.Reverse(true)
	alarm    = ansi.Style{}.ForegroundColor(ansi.Red)
)

// column describes a column of a table. Numbers are on the right, and sorted with the greatest first.
type column struct {
	title  string
	number bool
}

// cell is a text, with its value if the column has numbers.
type cell struct {
	text  string
	value float64
}

func text(s string) cell { return cell{text: plain(s)} }

// row is a line of a table. bad rows have a problem and come first.
type row struct {
	id, name string
	bad      bool
	cells    []cell
}

// table is a list that can be sorted, filtered and scrolled.
type table struct {
	columns []column
	all     []row // as loaded
	rows    []row // as shown
	widths  []int

	order   int // column by which it is sorted; -1: problems first, then as loaded
	reverse bool
	filter  string
	at, top int  // selected row, and first one on the screen
	newest  bool // a selection on the first row stays at the top when new rows are inserted there
}

// fill replaces the content. The selected row stays selected if it still exists.
func (t *table) fill(columns []column, all []row) {
	t.columns, t.all = columns, all
	t.arrange()
}

// arrange derives the shown rows and the widths of the columns from all rows, the filter and the order.
func (t *table) arrange() {
	id := t.current().id
	t.rows = t.rows[:0:0]
	for _, r := range t.all {
		if t.filter == "" || slices.ContainsFunc(r.cells, func(c cell) bool { return strings.Contains(strings.ToLower(c.text), strings.ToLower(t.filter)) }) {
			t.rows = append(t.rows, r)
		}
	}
	slices.SortStableFunc(t.rows, func(a, b row) int {
		if t.order < 0 || t.order >= len(t.columns) {
			return cmp.Compare(rank(a), rank(b))
		}
		x, y := a.cells[t.order], b.cells[t.order]
		by := strings.Compare(strings.ToLower(x.text), strings.ToLower(y.text))
		if t.columns[t.order].number {
			by = cmp.Compare(y.value, x.value)
		}
		if t.reverse {
			return -by
		}
		return by
	})
	// The selection follows its row, unless it is to stay on the newest one.
	if i := slices.IndexFunc(t.rows, func(r row) bool { return r.id == id }); i >= 0 && id != "" && !(t.newest && t.at == 0) {
		t.at = i
	}
	t.at = max(0, min(t.at, len(t.rows)-1))
	t.widths = make([]int, len(t.columns))
	for i, c := range t.columns {
		for _, r := range t.rows {
			t.widths[i] = max(t.widths[i], ansi.StringWidth(r.cells[i].text))
		}
		if t.widths[i] > 0 || len(t.rows) == 0 { // an empty column is not shown
			t.widths[i] = max(t.widths[i], len(c.title))
			if i == t.order {
				t.widths[i] = max(t.widths[i], len(c.title)+1) // for the arrow
			}
		}
	}
}

func rank(r row) int {
	if r.bad {
		return 0
	}
	return 1
}

// current returns the selected row, or an empty one.
func (t *table) current() row {
	if t.at < 0 || t.at >= len(t.rows) {
		return row{}
	}
	return t.rows[t.at]
}

// move selects another row.
func (t *table) move(by int) { t.at = max(0, min(t.at+by, len(t.rows)-1)) }

// sort sorts by the next column that is shown.
func (t *table) sort() {
	for t.order++; t.order < len(t.columns) && t.widths[t.order] == 0; t.order++ {
	}
	if t.order >= len(t.columns) {
		t.order = -1
	}
	t.reverse = false
	t.arrange()
}

const gap = 2

// fit returns the widths of the columns in a screen. The widest columns become narrower first, but not below 8 cells.
func (t *table) fit(width int) []int {
	widths := slices.Clone(t.widths)
	for {
		sum, widest := 0, 0
		for i, w := range widths {
			if w > 0 {
				sum += w + gap
			}
			if w > widths[widest] {
				widest = i
			}
		}
		if over := sum - width; over <= 0 || widths[widest] <= 8 {
			return widths
		}
		widths[widest]--
	}
}

// draw returns the title and the visible rows.
func (t *table) draw(width, height int) []string {
	lines := height - 1
	t.top = max(0, min(t.top, t.at, len(t.rows)-lines))
	if t.at >= t.top+lines {
		t.top = t.at - lines + 1
	}
	widths := t.fit(width - gap)
	var b strings.Builder
	b.WriteString("  ")
	for i, c := range t.columns {
		title := c.title
		if i == t.order {
			title += map[bool]string{false: "↓", true: "↑"}[t.reverse]
		}
		pad(&b, title, widths[i], c.number)
	}
	out := []string{bold.Styled(ansi.Truncate(b.String(), width, ""))}
	for i := t.top; i < min(len(t.rows), t.top+lines); i++ {
		out = append(out, t.line(i, widths, width))
	}
	return out
}

func (t *table) line(i int, widths []int, width int) string {
	r := t.rows[i]
	var b strings.Builder
	b.WriteString(map[bool]string{true: ">", false: " "}[i == t.at])
	b.WriteString(map[bool]string{true: "!", false: " "}[r.bad])
	for n, c := range r.cells {
		pad(&b, c.text, widths[n], t.columns[n].number)
	}
	line := ansi.Truncate(b.String(), width, "")
	switch {
	case i == t.at:
		return selected.Styled(line + strings.Repeat(" ", max(0, width-ansi.StringWidth(line))))
	case r.bad:
		return alarm.Styled(line)
	}
	return line
}

// pad writes a text with a fixed width and the gap to the next column.
func pad(b *strings.Builder, s string, width int, right bool) {
	if width == 0 {
		return
	}
	s = ansi.Truncate(s, width, "…")
	space := strings.Repeat(" ", max(0, width-ansi.StringWidth(s)))
	if right {
		b.WriteString(space + s)
	} else {
		b.WriteString(s + space)
	}
	b.WriteString(strings.Repeat(" ", gap))
}
