package builder

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/debug"
	"github.com/moby/buildkit/client"
)

// addAttests adds the attestations of the result. A shorthand flag has the value true, false or the options
// of the attestation.
func (o *buildOptions) addAttests(attrs map[string]string) error {
	requests := o.attests
	for kind, flagValue := range map[string]string{"provenance": o.provenance, "sbom": o.sbom} {
		on, err := strconv.ParseBool(flagValue)
		switch {
		case flagValue == "":
		case err != nil:
			requests = append(requests, "type="+kind+","+flagValue)
		default:
			requests = append(requests, fmt.Sprintf("type=%s,disabled=%t", kind, !on))
		}
	}
	for _, a := range requests {
		var kind string
		var rest []string
		off := false
		for field := range strings.SplitSeq(a, ",") {
			k, v, _ := strings.Cut(field, "=")
			switch k {
			case "type":
				kind = v
			case "disabled":
				off = v == "" || v == "true"
			default:
				rest = append(rest, field)
			}
		}
		if kind == "" {
			return fmt.Errorf("attestation type not specified")
		}
		if !off {
			attrs["attest:"+kind] = strings.Join(rest, ",")
		}
	}
	return nil
}

// annotate converts [TYPE:]KEY=VALUE to the attribute for exporters.
func annotate(s string) (key, value string, ok bool) {
	key, value, ok = strings.Cut(s, "=")
	if kind, rest, typed := strings.Cut(key, ":"); typed {
		return "annotation-" + kind + "." + rest, value, ok && rest != ""
	}
	return "annotation." + key, value, ok && key != ""
}

// printWarnings prints BuildKit's warnings about the Dockerfile.
func printWarnings(w io.Writer, all []client.VertexWarning) {
	if len(all) == 0 {
		return
	}
	found, hint := "1 warning found", ""
	if len(all) > 1 {
		found = fmt.Sprintf("%d warnings found", len(all))
	}
	if !debug.IsEnabled() {
		hint = " (use --debug to expand)"
	}
	fmt.Fprintf(w, "\n %s%s:\n", found, hint)
	for _, warning := range all {
		fmt.Fprintf(w, " - %s\n", warning.Short)
		if !debug.IsEnabled() {
			continue
		}
		for _, d := range warning.Detail {
			fmt.Fprintf(w, "%s\n", d)
		}
		if warning.URL != "" {
			fmt.Fprintf(w, "More info: %s\n", warning.URL)
		}
	}
}

// metadata returns the result of a build for --metadata-file. Values that exporters encode in base64 are
// decoded.
func metadata(res map[string]string) []byte {
	all := map[string]any{}
	for k, v := range res {
		all[k] = v
		if raw, err := base64.StdEncoding.DecodeString(v); err == nil && json.Valid(raw) && strings.HasPrefix(string(raw), "{") {
			all[k] = json.RawMessage(raw)
		}
	}
	out, _ := json.MarshalIndent(all, "", "  ") // cannot fail: text and valid JSON
	return append(out, '\n')
}
