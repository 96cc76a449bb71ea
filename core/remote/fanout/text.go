package fanout

import (
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// textResults is wire.Results in strict mode, for a command that has output.
type textResults struct {
	wire.Results
	List []textResult `json:"results"`
}

// textResult always has both streams as strings. The _b64 fields have the exact bytes of a stream that is not UTF-8.
type textResult struct {
	wire.Result
	Stdout    string `json:"stdout"`
	StdoutB64 []byte `json:"stdout_b64,omitempty"`
	Stderr    string `json:"stderr"`
	StderrB64 []byte `json:"stderr_b64,omitempty"`
}

func (r *Report) printResults(c *command.Call, doc wire.Results) error {
	if !c.Strict || !r.layout.Streams {
		return c.Print(doc)
	}
	list := make([]textResult, len(doc.Results))
	for i, result := range doc.Results {
		list[i].Result = result
		list[i].Stdout, list[i].StdoutB64 = asText(string(result.Stdout))
		list[i].Stderr, list[i].StderrB64 = asText(string(result.Stderr))
	}
	return c.Print(textResults{Results: doc, List: list})
}

// asText replaces invalid UTF-8 with U+FFFD. "exact" is nil if nothing was replaced.
func asText(output string) (text string, exact []byte) {
	if utf8.ValidString(output) {
		return output, nil
	}
	return strings.ToValidUTF8(output, "\uFFFD"), []byte(output)
}
