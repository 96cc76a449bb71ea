package batch

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/batch/orderspec"
)

// SecretInputs are the parts of an order that may be secrets. fleet never stores them.
type SecretInputs struct {
	Env   map[string]wire.Exact
	Stdin []byte
}

// Format implements fmt.Formatter, so that the values cannot be printed by mistake.
func (SecretInputs) Format(f fmt.State, _ rune) { fmt.Fprint(f, "[values]") }

// storeDigestsIn stores the variables' names in a record, with salted digests of their values and of standard input. A
// retry can then check that it was given the same values.
func (i SecretInputs) storeDigestsIn(s *Submission) {
	if len(i.Env) == 0 && len(i.Stdin) == 0 {
		return
	}
	s.Salt = []byte(rand.Text())
	s.VariableNames = slices.Sorted(maps.Keys(i.Env))
	s.VariablesDigest = orderspec.SlowDigest(s.Salt, i.encodeEnv())
	s.InputDigest = orderspec.SlowDigest(s.Salt, i.Stdin)
}

// CheckMatches returns a usage error unless these are the values of the recorded submission.
func (i SecretInputs) CheckMatches(s *Submission) error {
	var missing, added []string
	for _, name := range s.VariableNames {
		if _, given := i.Env[name]; !given {
			missing = append(missing, name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(i.Env)) {
		if !slices.Contains(s.VariableNames, name) {
			added = append(added, name)
		}
	}

	var problems []string
	switch {
	case len(missing) > 0:
		problems = append(problems, "--env or --env-file must set "+strings.Join(missing, ", "))
	case len(added) > 0:
		problems = append(problems, "the batch did not set "+strings.Join(added, ", "))
	case !bytes.Equal(orderspec.SlowDigest(s.Salt, i.encodeEnv()), s.VariablesDigest):
		problems = append(problems, "the values of the variables differ")
	}

	switch {
	case len(i.Stdin) == 0 && len(s.InputDigest) > 0:
		problems = append(problems, "-i must pass the same standard input")
	case len(i.Stdin) > 0 && len(s.InputDigest) == 0:
		problems = append(problems, "the batch had no standard input")
	case !bytes.Equal(orderspec.SlowDigest(s.Salt, i.Stdin), s.InputDigest):
		problems = append(problems, "standard input differs")
	}

	if len(problems) == 0 {
		return nil
	}

	return fault.Usagef("cannot repeat the batch %s: %s", s.BatchID, strings.Join(problems, "; ")).
		WithSteps(
			remedy.Fix("fleet does not store variables or standard input, so you must supply the same ones when retrying; to change them, submit a new batch"))
}

// encodeEnv returns the variables as one text. Names and values contain no zero byte.
func (i SecretInputs) encodeEnv() (text []byte) {
	for _, name := range slices.Sorted(maps.Keys(i.Env)) {
		text = fmt.Appendf(text, "%s=%s\x00", name, i.Env[name])
	}
	return text
}
