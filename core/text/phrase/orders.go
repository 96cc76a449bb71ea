package phrase

import (
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
)

// QualifiedOrderID returns MACHINE/ID.
func QualifiedOrderID(o wire.OrderRecord) string {
	return MachineNameOrID(o.MachineName, o.Machine) + "/" + o.ID
}

// DescribeOrderState describes an order's state, including what the order is waiting for or why it ended.
func DescribeOrderState(o wire.OrderRecord) string {
	var why []string
	switch {
	case o.OutcomeLostInRestore():
		why = []string{o.Code, "may have run"}
	case o.Silent && o.Awaits != "":
		return o.State + ", machine has not returned"
	case o.Silent:
		return o.State + ", machine silent"
	case o.State == wire.OrderWaiting:
		why = o.WaitsFor
	case o.Code != "":
		why = []string{o.Code}
	case o.Warning != "":
		why = []string{"warning: " + o.Warning}
	}

	if o.DownloadProgress != nil {
		why = append([]string{DescribeDownloadProgress(*o.DownloadProgress)}, why...)
	} else if o.Phase != "" && o.State == wire.OrderRunning {
		why = append([]string{o.Phase}, why...)
	}

	if o.StopStatus != "" && !wire.IsEndedOrderState(o.State) {
		why = append(why[:len(why):len(why)], DescribeStopStatus(o.StopStatus))
	}
	if o.Awaits != "" {
		why = append(why, "awaits "+o.Awaits)
	}
	if o.Unverified {
		why = append(why, "unverified")
	}
	if len(why) == 0 {
		return o.State
	}

	return o.State + " (" + strings.Join(why, ", ") + ")"
}

// DescribeOrderStart says when an order ran, as in "ran 3h ago, at 2027-03-01 02:00:00 CET". The order must have started.
func DescribeOrderStart(o wire.OrderRecord, now time.Time) string {
	verb := "began"
	if wire.IsEndedOrderState(o.State) {
		verb = "ran"
	}
	at := o.StartedAt.Time
	return fmt.Sprintf("%s %s ago, at %s", verb, printable.Age(max(0, now.Sub(at))), printable.LocalTime(at))
}

// DescribeStopStatus describes a value of wire.OrderRecord.StopStatus.
func DescribeStopStatus(stop string) string {
	if stop == wire.StopSent || stop == wire.StopAccepted {
		return "stop " + stop
	}
	return "stop refused: " + stop
}

// maxNamesShown is how many names JoinNamesTruncated lists.
const maxNamesShown = 20

// JoinNamesTruncated joins names with commas. It only counts the end of a long list.
func JoinNamesTruncated(names []string) string {
	if len(names) <= maxNamesShown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamesShown], ", "), len(names)-maxNamesShown)
}
