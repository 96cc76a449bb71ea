package follow

import (
	"errors"
	"fmt"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/localstate"
)

// codeOutputStays is the wire.MissingOutput.Code for a machine that neither SSH nor a depot reaches.
const codeOutputStays = "no_route"

// recordMissingOutput records why fleet does not have all output of a target. err is the failure of the last attempt.
func (r *watchRun) recordMissingOutput(m *watchedOrder, err error) {
	again := outputHint(phrase.QualifiedOrderID(m.Order)).Sentence()
	switch {
	case err == nil || !r.OutputSource.Reaches(m.Machine):
		m.missingOutput = &wire.MissingOutput{Code: codeOutputStays, Message: "the machine is not reachable over SSH", Hint: again}
		if r.SuggestDepot {
			m.missingOutput.Hint += "\n" + DepotHint.Sentence()
		}
		r.warnOfUnreachableOutput(m.Target)
	case errors.Is(err, ErrNotUploaded):
		m.missingOutput = &wire.MissingOutput{Code: "not_uploaded", Message: err.Error(), Hint: again}
	default:
		f := fault.Of(localstate.WrapDepotError(err))
		m.missingOutput = &wire.MissingOutput{Code: f.Code, Message: err.Error(), Hint: again}
	}
}

func (r *watchRun) warnOfUnreachableOutput(m batch.Target) {
	advice := ""
	if r.SuggestDepot {
		advice = "; " + DepotHint.Sentence()
	}
	switch {
	case r.Report.OmitsSuccesses(), !r.markNoteIfNew("output stays"):
	case r.singleMachine:
		r.notef("fleet: the output remains on %s, which is not reachable over SSH%s", m.DisplayName(), advice)
	default:
		r.notef("fleet: the output remains on machines that are not reachable over SSH, such as %s%s", r.Report.MachineLabel(m.Machine), advice)
	}
}

// warnOfMissingOutput names the machines whose output fleet has failed to get, once for each kind of cause.
func (r *watchRun) warnOfMissingOutput() {
	var firsts []*wire.MissingOutput
	names := map[string][]string{}
	for _, m := range r.targets {
		isUnwanted := r.Report.OmitsSuccesses() && !m.Order.Failed()
		if m.missingOutput == nil || m.missingOutput.Code == codeOutputStays || isUnwanted {
			continue
		}
		if names[m.missingOutput.Code] == nil {
			firsts = append(firsts, m.missingOutput)
		}
		names[m.missingOutput.Code] = append(names[m.missingOutput.Code], r.Report.MachineLabel(m.Machine))
	}

	for _, missing := range firsts {
		failure := fault.New(fault.Failure, missing.Code, "cannot get all of the output: %s", missing.Message)
		failure.Hint = missing.Hint
		if len(names[missing.Code]) > 1 {
			failure = failure.WithSteps(outputHint(r.BatchName))
		}
		PrintFailure(r.Report.ProgressSafeCall().Call, "fleet: "+phrase.JoinNamesTruncated(names[missing.Code]), failure)
	}
}

func outputHint(name string) remedy.Step { return remedy.Inspect("to get it", "order", "output", name) }

// CodeGaps is the code for output of which the machine deleted or skipped a part.
const CodeGaps = "output_missing"

// GapsHint names the commands that transfer large output whole.
const GapsHint = "for large output, write it to a file on the machine and use fleet run --fetch FILE, or use fleet exec"

// WithLostBytes adds the size of an output's gaps to the reason why its end is missing, which can be nil. It returns nil if
// the output is complete.
func WithLostBytes(missing *wire.MissingOutput, lostBytes int64) *wire.MissingOutput {
	if lostBytes == 0 {
		return missing
	}

	if missing == nil {
		message := fmt.Sprintf("%d bytes of output are missing", lostBytes)
		missing = &wire.MissingOutput{Code: CodeGaps, Message: message, Hint: GapsHint}
	}
	missing.LostBytes = lostBytes
	return missing
}
