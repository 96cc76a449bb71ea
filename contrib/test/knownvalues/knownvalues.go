// Package knownvalues lists the values of the states, kinds and codes in package wire, for the generators of the
// OpenAPI description and the JSON Schemas. It reads the source, so it works only in tests.
package knownvalues

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"fleet.example/fleet/core/protocol/wire"
)

// Keyword is used instead of "enum", because a generated client would reject the values of a newer version.
const Keyword = "x-extensible-enum"

// Of returns the values of "TYPE.FIELD", where FIELD is the name in JSON, or nil if they are not listed. A new constant
// shows up as a difference in the generated files.
func Of(field string) []string { return byField()[field] }

var byField = sync.OnceValue(func() map[string][]string {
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
		"Notification.kind":          documentedProblems(),
		"AuditEntry.action":          auditActions(),
		"OrderRecord.state":          orderStates,
		"OrderRecord.code":           slices.DeleteFunc(wireConstants(`Order\w+`), isNoCode),
		"OrderRecord.waits_for":      waitReasons(),
		"OrderRecord.awaits":         wireConstants(`Awaits\w+`),
		"Batch.state":                wireConstants(`Batch\w+`),
		"MaterialRotation.state":     {wire.RotationIdle, wire.RotationRunning, wire.RotationDone, wire.RotationAborted, wire.RotationDrilled},
		"AdmitAnswer.status":         wireConstants(`Admit\w+`),
		"EnrollPollAnswer.status":    {wire.EnrollWaiting, wire.EnrollApproved, wire.EnrollTaken},
		"Enrolled.status":            append(wireConstants(`Admit\w+`), wire.EnrollDenied),
		"Person.role":                roles,
		"RoleRequest.role":           roles,
		"ErrorDetail.code":           wireConstants(strings.Join(matchesIn("planed/api/*.go", `wire\.(Code\w+)`), "|")),
	}
})

// wireConstants returns the values of the lower-case string constants in package wire whose names match a pattern.
func wireConstants(names string) []string {
	return matchesIn("core/protocol/wire/*.go", `(?m)^(?:\t|const )(?:`+names+`) += "([a-z_]+)"`)
}

// waitReasons returns the reasons that the plane or a machine can give for an order that has not started.
func waitReasons() []string {
	reasons := slices.Concat(wireConstants(`OrderWaits\w+`), documentedBlockers(), []string{
		wire.Absent, wire.Never, wire.LifecycleStopped, wire.CodeBusy, wire.CodeWorkspaceBusy, wire.CodeOrderAlone,
		wire.OrderNotBefore, wire.OrderOutsideWindow, wire.OrderWindowMissed, wire.OrderOutdated,
		wire.OrderJournalFull, wire.OrderSignersUnreadable, wire.OrderShuttingDown, wire.OrderNotProbed,
	})
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

// documentedBlockers returns the codes in the reference's table of blockers.
func documentedBlockers() (codes []string) {
	for _, cell := range matchesIn("docs/reference/states.md", "(?m)^\\| (`[^|]+`) \\| (?:block|warn)") {
		codes = append(codes, strings.Split(strings.ReplaceAll(cell, "`", ""), ", ")...)
	}
	return codes
}

// documentedProblems returns the kinds in the reference's table of problems.
func documentedProblems() (kinds []string) {
	for _, cell := range matchesIn("docs/reference/metrics.md", "(?m)^\\| (`[^|]+`) \\| (?:critical|warning)") {
		kinds = append(kinds, strings.Split(strings.ReplaceAll(cell, "`", ""), ", ")...)
	}
	return kinds
}

// auditActions returns the actions that the plane writes to its audit log.
func auditActions() []string {
	const action = `"((?:machine|credential|order|meeting|batch|person|token|enroll|image|backup|plane)\.[a-z_]+)"`
	actions := []string{wire.ActionAuditPrune, "plane.restore"}
	for _, dir := range []string{"machine", "order", "store/kvstore"} {
		actions = append(actions, matchesIn("planed/"+dir+"/*.go", action)...)
	}

	rotationEvents := []string{wire.StepRoll, wire.StepProve, wire.StepNarrow, wire.RotationDone, wire.RotationAborted, wire.RotationDrilled}
	for _, event := range append(rotationEvents, matchesIn("planed/rotation/*.go", `Event\(now, [^,]+, "([a-z_]+)"`)...) {
		actions = append(actions, "rotation."+event)
	}

	slices.Sort(actions)
	return slices.Compact(actions)
}

// matchesIn returns the first submatch of each match in the files, sorted and without duplicates. It skips tests.
// The glob is relative to the root of the module.
func matchesIn(glob, pattern string) (found []string) {
	files, _ := filepath.Glob(filepath.Join(moduleRoot(), glob)) // the patterns are valid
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

// moduleRoot returns the nearest directory with a go.mod, starting at the test's directory.
func moduleRoot() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	panic("the test does not run inside the module")
}
