package template

import "testing"

func expanded(t *testing.T, text string) string {
	t.Helper()
	var task Task
	task.Task.Slot = "7"

	parsed, err := ForTask(text)
	if err == nil {
		text, err = parsed.Expand(&task)
	}
	if err != nil {
		t.Errorf("%s: %v", text, err)
	}

	return text
}

func TestATextOfAFileIsATemplateOnlyIfItNamesAFieldOfItsTask(t *testing.T) {
	for _, c := range []struct{ text, value, want string }{
		{text: "Hello {{1}}", want: "Hello {{1}}"},
		{text: "{{.}} {{/* note */}} {{true}}", want: "{{.}} {{/* note */}} {{true}}"},
		{text: "{{ .Labels.Node }} {{{a}}}", want: "{{ .Labels.Node }} {{{a}}}"},
		{text: `{{.Task.Slot}} {{printf "%2s" $.Task.Slot}}`, want: "7  7"},
		{text: `{{"{{"}}.Task.Slot}}`, want: "{{.Task.Slot}}"},
		{text: "{{.Task.Slot}}", value: "{{.Task.Slot}}", want: "{{.Task.Slot}}"},
		{text: `a{{"{{"}}`, value: `{{"{{"}}`, want: `a{{"{{"}}`},
		{text: "{{.Task.Slot}}-{{1}}", value: "{{1}}", want: "7-{{1}}"},
		{text: "{{1}}-{{.Node.ID}}", value: "{{.Node.ID}}", want: "{{1}}-{{.Node.ID}}"},
	} {
		if got := expanded(t, Escape(c.text, c.value)); got != c.want {
			t.Errorf("%s with the value %q gives %q, want %q", c.text, c.value, got, c.want)
		}
	}
}

func TestATemplateKeepsItsMeaningInAFile(t *testing.T) {
	for _, text := range []string{"{{1}}", `{{"{{"}}1}}`, `{{"{{"}}.Node.ID}}`, "{{.Task.Slot}}", `{{"{{{"}}{{2}}`} {
		if got, want := expanded(t, Escape(ForFile(text))), expanded(t, text); got != want {
			t.Errorf("%s gives %q, want %q", text, got, want)
		}
	}
}
