package top

import (
	"context"
	"slices"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/skepapi"
)

// kind is what a view shows.
type kind int

const (
	services kind = iota
	nodes
	stacks
	containers
	activity // events
	problems
	tasks
	logs
)

// tabs are the views that a number key opens.
var tabs = []string{"Services", "Nodes", "Stacks", "Containers", "Events", "Problems"}

// view is a page. Enter opens another one, and Esc returns to this.
type view struct {
	kind  kind
	title string
	scope scope  // of tasks
	stack string // of services
	table table
	log   *logView
}

// model is the state of the page. Only the goroutine of the terminal library uses it.
type model struct {
	ctx         context.Context
	source      *source
	name        string // of the command line
	commands    Command
	commandDone chan struct{} // closed when the last command has ended

	width, height    int
	views            []*view // the last one is shown
	data             *data
	err              error // of the last attempt to read data
	findings         []skepapi.Finding
	problemRows      []row
	events           []events.Message
	loading          bool // data is being read
	resting, loadDue bool // resting: in the pause after a read; loadDue: a read is wanted after it
	help             bool
	input            *input
	question         *question
	message          string // result of the last command
	failed           bool   // message is an error
}

// Messages of the terminal library.
type (
	loaded struct {
		data *data
		err  error
		took time.Duration
		of   scope
	}
	happened []events.Message // events
	examined []skepapi.Finding
	tick     struct{} // the time for the next regular read
	rested   struct{} // the end of the pause after a read
)

// Intervals. Events cause earlier reads, but the pause after each read keeps reads to a sixth of the time at most.
const (
	tickTime    = 10 * time.Second
	examineTime = time.Minute
	leastPause  = 500 * time.Millisecond
	maxEvents   = 500
)

func newModel(ctx context.Context, src *source, name string, commands Command) *model {
	return &model{ctx: ctx, source: src, name: name, commands: commands, width: 80, height: 24, views: []*view{newView(services, tabs[services])}}
}

func newView(k kind, title string) *view {
	return &view{kind: k, title: title, table: table{order: -1, newest: k == activity}}
}

func (m *model) view() *view { return m.views[len(m.views)-1] }

// Init implements tea.Model.
func (m *model) Init() tea.Cmd { return tea.Batch(m.load(), m.examine(0), nextTick()) }

func nextTick() tea.Cmd { return tea.Tick(tickTime, func(time.Time) tea.Msg { return tick{} }) }

// load reads the data now or after the pause.
func (m *model) load() tea.Cmd {
	if m.loading || m.resting {
		m.loadDue = true
		return nil
	}
	return m.fetch()
}

// fetch starts a read of the data at once.
func (m *model) fetch() tea.Cmd {
	m.loading, m.loadDue = true, false
	of := m.view().scope
	return func() tea.Msg {
		began := time.Now()
		ctx, cancel := context.WithTimeout(m.ctx, 3*tickTime)
		defer cancel()
		d, err := m.source.load(ctx, of)
		return loaded{d, err, time.Since(began), of}
	}
}

// examine runs the checks of `skep doctor` after a delay.
func (m *model) examine(after time.Duration) tea.Cmd {
	return tea.Tick(after, func(time.Time) tea.Msg { return examined(m.source.examine(m.ctx)) })
}

// Update implements tea.Model.
func (m *model) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case tea.WindowSizeMsg:
		m.width, m.height = msg.Width, msg.Height
	case tea.KeyPressMsg:
		return m, m.press(msg)
	case tea.PasteMsg:
		if m.input != nil {
			m.input.add(msg.Content)
		}
	case loaded:
		return m, m.loaded(msg)
	case happened:
		m.events = append(m.events, msg...)
		m.events = slices.Clone(m.events[max(0, len(m.events)-maxEvents):])
		if m.view().kind == activity {
			m.show()
		}
		return m, m.load()
	case examined:
		m.findings = msg
		m.show()
		return m, m.examine(examineTime)
	case tick:
		return m, tea.Batch(m.load(), nextTick())
	case rested:
		if m.resting = false; m.loadDue && !m.loading {
			return m, m.fetch()
		}
	case done:
		m.message, m.failed = msg.text, msg.failed
		return m, m.load()
	case output:
		return m, m.read(msg)
	}
	return m, nil
}

// loaded takes the result of a read, and starts the pause before the next one.
func (m *model) loaded(msg loaded) tea.Cmd {
	m.loading = false
	m.err = msg.err
	if msg.err == nil {
		first := m.data == nil
		if msg.of != m.view().scope {
			msg.data.tasks = nil // they were read for another view
		}
		m.data = msg.data
		if first && !m.data.info.Swarm.ControlAvailable {
			m.views = []*view{newView(containers, tabs[containers])}
		}
		m.show()
	}
	if want := m.view().scope; msg.of != want && want != (scope{}) { // the user has opened another view meanwhile
		return m.fetch()
	}
	m.resting = true
	return tea.Tick(max(leastPause, 5*msg.took), func(time.Time) tea.Msg { return rested{} })
}

// show fills the table of the current view with the data.
func (m *model) show() {
	v, d := m.view(), m.data
	if d == nil {
		return
	}
	m.problemRows = d.problemRows(m.findings)
	switch v.kind {
	case services:
		v.table.fill(serviceColumns, d.serviceRows(v.stack))
	case nodes:
		v.table.fill(nodeColumns, d.nodeRows())
	case stacks:
		v.table.fill(stackColumns, d.stackRows())
	case containers:
		v.table.fill(containerColumns, d.containerRows())
	case activity:
		v.table.fill(eventColumns, eventRows(m.events))
	case problems:
		v.table.fill(problemColumns, m.problemRows)
	case tasks:
		v.table.fill(taskColumns, d.taskRows(time.Now()))
	}
}

// open shows another view above the current one.
func (m *model) open(v *view) tea.Cmd {
	m.views = append(m.views, v)
	m.show()
	if v.scope == (scope{}) {
		return nil
	}
	return m.loadNow()
}

// loadNow reads the data of a view that was just opened, without waiting for the pause after the last read. If a read
// is running, loaded starts the next one.
func (m *model) loadNow() tea.Cmd {
	m.data.tasks = nil
	m.show()
	if m.loading {
		return nil
	}
	return m.fetch()
}

// back removes the filter of the current view or, if it has none, returns to the view before.
func (m *model) back() tea.Cmd {
	v := m.view()
	if v.log != nil && v.log.filter != "" {
		v.log.filter = ""
		return nil
	}
	if v.table.filter != "" {
		v.table.filter = ""
		v.table.arrange()
		return nil
	}
	if len(m.views) == 1 {
		return nil
	}
	v.close()
	m.views = m.views[:len(m.views)-1]
	m.show()
	if m.view().scope != (scope{}) && m.view().scope != v.scope {
		return m.loadNow()
	}
	return nil
}

// tab shows one of the main views.
func (m *model) tab(n int) {
	for _, v := range m.views {
		v.close()
	}
	m.views = []*view{newView(kind(n), tabs[n])}
	m.show()
}

// enter opens what the selected row consists of.
func (m *model) enter() tea.Cmd {
	v := m.view()
	r := v.table.current()
	if r.id == "" {
		return nil
	}
	switch v.kind {
	case services:
		next := newView(tasks, r.name)
		next.scope.service = r.id
		return m.open(next)
	case nodes:
		next := newView(tasks, r.name)
		next.scope.node = r.id
		return m.open(next)
	case stacks:
		next := newView(services, r.name)
		next.stack = r.name
		return m.open(next)
	case tasks, containers:
		return m.logs()
	}
	return nil
}

// input is a line that the user types.
type input struct {
	label, text string
	changed     func(string)         // optional
	done        func(string) tea.Cmd // optional
}

func (i *input) add(s string) {
	i.text += plain(s)
	if i.changed != nil {
		i.changed(i.text)
	}
}

// cut keeps only the first runes of the text.
func (i *input) cut(runes int) {
	i.text = string([]rune(i.text)[:runes])
	i.add("") // calls changed
}

// question asks whether a command shall run.
type question struct {
	text string
	yes  func() tea.Cmd
}

// press handles a key.
func (m *model) press(k tea.KeyPressMsg) tea.Cmd {
	key := k.String()
	switch {
	case key == "ctrl+c":
		return tea.Quit
	case m.input != nil:
		return m.typed(k, key)
	case m.question != nil:
		q := m.question
		m.question = nil
		if key == "y" || key == "Y" {
			return q.yes()
		}
		return nil
	case m.help:
		m.help = false
		return nil
	}
	m.message, m.failed = "", false
	if v := m.view(); v.log != nil && v.log.press(key, m.height) || v.table.press(key, m.height) {
		return nil
	}
	if len(key) == 1 && key[0] >= '1' && int(key[0]-'1') < len(tabs) {
		m.tab(int(key[0] - '1'))
		return nil
	}
	if a := actionFor(key); a != nil {
		return a.do(m)
	}
	return nil
}

// typed handles a key while the user types a line.
func (m *model) typed(k tea.KeyPressMsg, key string) tea.Cmd {
	i := m.input
	switch key {
	case "enter":
		m.input = nil
		if i.done != nil {
			return i.done(i.text)
		}
	case "esc":
		m.input = nil
		i.cut(0)
	case "backspace":
		i.cut(max(0, len([]rune(i.text))-1))
	case "ctrl+u":
		i.cut(0)
	default:
		i.add(k.Text)
	}
	return nil
}

// press moves the selection and reports whether the key does that.
func (t *table) press(key string, height int) bool {
	switch key {
	case "up", "k":
		t.move(-1)
	case "down", "j":
		t.move(1)
	case "pgup", "ctrl+b":
		t.move(-height / 2)
	case "pgdown", "ctrl+f", "space":
		t.move(height / 2)
	case "home", "g":
		t.move(-len(t.rows))
	case "end", "G":
		t.move(len(t.rows))
	default:
		return false
	}
	return true
}
