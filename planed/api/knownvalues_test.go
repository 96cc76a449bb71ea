package api

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/getkin/kin-openapi/openapi3"

	"fleet.example/fleet/core/protocol/wire"
)

// knownValuesKey is used instead of "enum", because a generated client would reject the values of a newer plane.
const knownValuesKey = "x-extensible-enum"

// knownValues returns the values of states and codes, by "TYPE.FIELD". It reads the constants from the source, so a new
// one shows up as a difference in openapi.json.
var knownValues = sync.OnceValue(func() map[string][]string {
	presences := []string{wire.Present, wire.Absent, wire.Never}
	roles := wireConstants(`Role\w+`)
	orderStates := []string{wire.OrderWaiting, wire.OrderClaimed, wire.OrderRunning, wire.OrderDone, wire.OrderRefused,
		wire.OrderInterrupted, wire.OrderCancelled, wire.OrderExpired}
	noCodes := slices.Concat(orderStates, wireConstants(`OrderWaits\w+`))
	isNoCode := func(value string) bool { return value != wire.OrderExpiredCode && slices.Contains(noCodes, value) }

	return map[string][]string{
		"Machine.presence":           presences,
		"ReleaseMachine.presence":    presences,
		"RotationStraggler.presence": presences,
		"MachineLifecycle.state":     wireConstants(`Lifecycle\w+`),
		"MachineReadiness.state":     {wire.Ready, wire.Blocked, wire.ReadinessUnknown},
		"MachineCredential.kind":     {wire.KindBearer, wire.KindMTLS},
		"Blocker.severity":           wireConstants(`Severity\w+`),
		"Blocker.code":               documentedBlockers(),
		"OrderRecord.state":          orderStates,
		"OrderRecord.code":           slices.DeleteFunc(wireConstants(`Order\w+`), isNoCode),
		"OrderRecord.awaits":         wireConstants(`Awaits\w+`),
		"Batch.state":                wireConstants(`Batch\w+`),
		"MaterialRotation.state":     {wire.RotationIdle, wire.RotationRunning, wire.RotationDone, wire.RotationAborted, wire.RotationDrilled},
		"AdmitAnswer.status":         wireConstants(`Admit\w+`),
		"EnrollPollAnswer.status":    {wire.EnrollWaiting, wire.EnrollApproved, wire.EnrollTaken},
		"Enrolled.status":            append(wireConstants(`Admit\w+`), wire.EnrollDenied),
		"Person.role":                roles,
		"RoleRequest.role":           roles,
		"ErrorDetail.code":           wireConstants(strings.Join(matchesIn("*.go", `wire\.(Code\w+)`), "|")),
	}
})

func listKnownValues(s *openapi3.Schema, field string) {
	if values := knownValues()[field]; values != nil {
		s.Extensions = map[string]any{knownValuesKey: values}
	}
}

// wireConstants returns the values of the lower-case string constants in package wire whose names match a pattern.
func wireConstants(names string) []string {
	return matchesIn("../../core/protocol/wire/*.go", `(?m)^(?:\t|const )(?:`+names+`) += "([a-z_]+)"`)
}

// documentedBlockers returns the codes in the reference's table of blockers.
func documentedBlockers() (codes []string) {
	for _, cell := range matchesIn("../../docs/reference/states.md", "(?m)^\\| (`[^|]+`) \\| (?:block|warn)") {
		codes = append(codes, strings.Split(strings.ReplaceAll(cell, "`", ""), ", ")...)
	}
	return codes
}

// matchesIn returns the first submatch of each match in the files, sorted and without duplicates. It skips tests.
func matchesIn(glob, pattern string) (found []string) {
	files, _ := filepath.Glob(glob) // the patterns are valid
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			panic(err)
		}
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			found = append(found, string(match[1]))
		}
	}

	slices.Sort(found)
	return slices.Compact(found)
}
