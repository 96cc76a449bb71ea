package fanout

import (
	"strings"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// strictResultsDoc is wire.Results in strict mode, for a command that has output.
type strictResultsDoc struct {
	wire.Results
	List []strictResultDoc `json:"results"`
}

// strictResultDoc always has both streams as strings. The _b64 fields have the exact bytes of a stream that is not UTF-8.
type strictResultDoc struct {
	wire.Result
	Stdout    string `json:"stdout"`
	StdoutB64 []byte `json:"stdout_b64,omitempty"`
	Stderr    string `json:"stderr"`
	StderrB64 []byte `json:"stderr_b64,omitempty"`
}

func (r *Reporter) printResultsJSON(c *command.Call, doc wire.Results) error {
	if c.Strict {
		r.warnOfCutOutput(c, doc.Results)
	}
	if !c.Strict || !r.layout.StreamsOutput {
		return c.PrintJSON(doc)
	}
	list := make([]strictResultDoc, len(doc.Results))
	for i, result := range doc.Results {
		list[i].Result = result
		list[i].Stdout, list[i].StdoutB64 = toValidUTF8(string(result.Stdout))
		list[i].Stderr, list[i].StderrB64 = toValidUTF8(string(result.Stderr))
	}
	return c.PrintJSON(strictResultsDoc{Results: doc, List: list})
}

// warnOfCutOutput is for scripts that do not read output_cut. The results are in the order of the rows.
func (r *Reporter) warnOfCutOutput(c *command.Call, results []wire.Result) {
	var cut []string
	for i, result := range results {
		if result.OutputCut {
			cut = append(cut, r.MachineLabel(r.rows[i].machine))
		}
	}
	if len(cut) > 0 {
		c.Notef("fleet: warning: the output of %s is incomplete, because --json keeps at most %d MiB per stream and %d MiB in total; use --jsonl",
			FoldedNamesWithCount(cut), maxCollected>>20, maxCollectedTotal>>20)
	}
}

// toValidUTF8 replaces invalid UTF-8 with U+FFFD. "exact" is nil if nothing was replaced.
func toValidUTF8(output string) (text string, exact []byte) {
	if utf8.ValidString(output) {
		return output, nil
	}
	return strings.ToValidUTF8(output, "\uFFFD"), []byte(output)
}
