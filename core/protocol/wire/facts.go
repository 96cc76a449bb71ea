package wire

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Facts are short statements that a machine makes about itself. Nobody verifies them, so they are never mixed with
// labels, which only people set (R44).
//
// These are the keys of the facts that agentd finds by itself.
const (
	FactDistribution        = "distribution"         // such as debian or macos
	FactDistributionVersion = "distribution_version" // such as 12
	FactKernel              = "kernel"               // as from uname -r
	FactHostname            = "hostname"
	FactBootTime            = "boot_time"  // in RFC 3339, UTC
	FactRebootDue           = "reboot_due" // yes or no
	FactUTCOffset           = "utc_offset" // of the machine's time zone, in UTCOffsetLayout
)

// UTCOffsetLayout is the layout of FactUTCOffset for package time.
const UTCOffsetLayout = "-07:00"

var builtInFacts = []string{FactDistribution, FactDistributionVersion, FactKernel, FactHostname, FactBootTime, FactRebootDue, FactUTCOffset,
	FactSessionsWaiting, FactSessionsUnread, FactSessionNotices}

// IsBuiltInFact reports whether agentd finds the fact by itself. A file on the machine cannot set such a fact.
func IsBuiltInFact(key string) bool { return slices.Contains(builtInFacts, key) }

// Limits on the facts of one machine. Both the machine and the plane apply them.
const (
	MaxCustomFacts = 32  // facts that are not built in
	MaxFactValue   = 128 // characters in a value
)

// SchemaCounts is the schema of MachineGroupCounts.
const SchemaCounts = "fleet.counts/v1"

// MachineGroupCounts is the output of `fleet ls --count-by`.
type MachineGroupCounts struct {
	Schema    string              `json:"schema"`
	ByColumns []string            `json:"by"`     // the columns by which the machines are counted
	Counts    []MachineGroupCount `json:"counts"` // the largest group comes first
}

// MachineGroupCount is a group of machines that have the same values in the columns of MachineGroupCounts.ByColumns.
type MachineGroupCount struct {
	ValuesByColumn map[string]string `json:"values"`   // by column; a column in which the machines have no value is omitted
	Machines       int               `json:"machines"` // the number of machines in the group
	Present        int               `json:"present"`  // how many of the machines are present
}

// ParseFactConditions reads conditions on facts, k=v or k!=v, one on each line. Commas do not separate them as in
// ParseSelector, because the value of a fact can contain one.
func ParseFactConditions(lines string) (Selector, error) {
	if len(lines) > maxSelector {
		return nil, fmt.Errorf("the conditions are longer than %d bytes", maxSelector)
	}
	if lines == "" {
		return nil, nil
	}

	var conditions Selector
	for line := range strings.SplitSeq(lines, "\n") {
		key, value, found := strings.Cut(line, "=")
		key, not := strings.CutSuffix(key, "!")
		if !found || CheckName(key) != nil || utf8.RuneCountInString(value) > MaxFactValue {
			return nil, fmt.Errorf("%q is not a condition of the form k=v or k!=v", line)
		}
		conditions = append(conditions, SelectorTerm{Key: key, Value: value, Negated: not})
	}

	return conditions, nil
}
