// Package notify tells the operator what needs attention. Package alertkind lists the kinds.
//
// # Invariants
//
//   - A check-in never waits for a notification. The code for check-ins does not call this package. One goroutine
//     polls the store in rounds, and holds no store lock while the operator's program runs.
//   - Each state is reported once. A round compares the conditions of all machines with those already reported,
//     which are saved in a file across restarts. There is therefore no queue of machine events that could
//     overflow or become outdated.
//   - A flapping machine is reported once, because a condition is considered over only after it has been clear
//     for a while (see Notifier.debounceDelay). A machine has returned only if it still checks in after that.
//   - Machines with the same cause are one event (see groups.go).
//   - Messages about one machine keep their order (see send.go), and all share one retry timer (see retry.go).
//   - An event counts as reported only after the program has succeeded, or has failed for eleven hours. The
//     file is written at the end of a round. A crash can therefore repeat the events of one round, but it loses none.
//   - Each recipient has its own Notifier, so a broken one delays no other. One with a Scope learns nothing about the
//     machines outside it (see scope.go).
//   - The end of a problem is reported under the name that the machine had when its start was reported.
//   - Among several replicas, only the leader sends (see Election). It saves its state in the store instead of
//     the file, and the next leader continues from there.
//
// # Timing
//
// The plane polls for events every ten seconds, and for stuck orders, paused batches and its own problems every minute.
// The delays for machines are longer if the check-in interval is above 50 seconds. An expired order is reported within an
// hour.
//
//   - An event for many machines waits for the rest of them: up to 50 seconds for absences, and up to six minutes for
//     returns. It is sent even if the machines have returned meanwhile, so users learn afterwards that the plane was
//     cut off.
//   - A plane that was paused for more than ten seconds, such as a stopped process or virtual machine, treats this as a
//     restart, and makes no machine absent.
//
// # Rare cases
//
//   - On a plane that was created before grouping existed, grouping is still on for mail, the webhook formats text
//     and plain, Slack, Discord, Google Chat, ntfy.sh, and a webhook that planed setup adds.
//   - database_unavailable is normally sent after about 70 seconds. A replica that starts during the outage sends
//     nothing. While it lasts, fleet_problems has no other kinds, and fleet_machines keeps its last value.
//   - The first start reports all current problems. If the program fails, the plane retries at least every two
//     minutes.
//
// The package must not know HTTP or how a message reaches a user.
package notify

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/attention"
	"fleet.example/fleet/planed/expirywarn"
	"fleet.example/fleet/planed/machine"
	"fleet.example/fleet/planed/store"
)

// Store is the part of the plane's store that a Notifier reads.
type Store interface {
	FindMachines(ctx context.Context, sel store.Selection, after wire.MachineSortKey, limit int) ([]wire.MachineSortKey, error)
	Machine(ctx context.Context, id string) (*machine.Row, error)
	attention.OrderStore
	Batch(ctx context.Context, submitter, id string, by machine.Requester, now time.Time) (wire.Batch, error)
	Audit(ctx context.Context, f store.AuditFilter) (wire.Audit, error)
	Persons(ctx context.Context, now time.Time) ([]store.PersonInfo, []store.PendingInvitation, error)
	AuditHead(ctx context.Context) (wire.AuditHead, error)
}

// Election elects the replica that sends notifications, and stores the Notifier's state. See replica.Election.
type Election interface {
	TryLead(ctx context.Context) (term int64)
	LoadState(ctx context.Context) ([]byte, error)
	SaveState(ctx context.Context, term int64, state []byte) error
}

// Config configures a Notifier. Election and ExpiryWatch are optional. With a Scope, Send and Overview are unused.
type Config struct {
	Store       Store
	Policy      machine.Policy
	StateFile   string        // path of the file that records what has been reported
	PlaneURL    func() string // returns the URL of the plane
	Send        func(context.Context, *wire.Notification) error
	Log         hclog.Logger
	Election    Election
	ExpiryWatch *expirywarn.Watch
	// GroupAllKinds allows groups of every kind. Without it, a program gets the events that released planes send.
	GroupAllKinds bool
	// IsDatabaseUsable, if set, reports whether this replica can use its database.
	IsDatabaseUsable func() bool
	// Overview returns the facts for the kinds of problem that have no events of their own.
	Overview func(context.Context) (wire.Overview, error)
	// IsDepotDown, if set, is cheap. When its result changes, the Notifier reads the overview early.
	IsDepotDown func() bool
	Scope       *Scope
}

// Notifier finds events and sends them one after another.
type Notifier struct {
	Config
	lastSendErr           atomic.Pointer[string]
	hasDroppedEvent       bool // since the last successful send
	state                 state
	leaderTerm            int64                       // the leadership term (see Election.TryLead) in which the state was loaded
	stateDirty            bool                        // the state has unsaved changes
	unreportedConditions  map[condition]*pendingEvent // conditions whose start or end has not been reported yet
	expiryPolledAt        time.Time                   // when queueExpiryWarnings last polled
	problemsPolledAt      time.Time                   // when queueOverviewProblems last polled
	depotWasDown          bool                        // the result of IsDepotDown at that time
	problemChangedAt      map[string]time.Time        // since when a problem has differed from state.ReportedProblems, by the same key
	stuckPolledAt         time.Time                   // when pollStuckAndPaused last polled
	stuckMachines         []wire.MachineSortKey       // the machines that it found
	failedBatchCache      map[batchName]*failedBatch  // the batches that were read in this round
	unhealthyToRecheck    []string                    // the machines that findNewFailingChecks looks at next
	quietByCause          map[cause]quietPeriod
	retry                 retryTimer
	holdBySubject         map[string]messageHold // by subject, in this round
	databaseOutage        databaseOutage
	sessionEventByMachine map[string]*pendingEvent // when reportWaitingSessions may send again, by machine ID
}

// pendingEvent is an event that waits to be sent.
type pendingEvent struct {
	noticedAt, notBefore time.Time
	readyAt              time.Time // when it was found worth reporting; this orders the messages
	deliveryHistory
	warningCode string // the code of the warning that the event is about, if any; set before each attempt
	// The remaining fields are for a condition.
	machineName   string         // see nameToReport
	causeDetail   string         // see cause
	failingChecks reportedChecks // the failing checks that the event reports

	isRelapse         bool // see scheduleRelapse
	endsUnsentRelapse bool // this recovery ends a relapse that was not sent
}

// sendBudget is the time budget for sending notifications in one polling round. Machine events and order
// events have separate budgets. A notification in progress is allowed to finish.
const sendBudget = 10 * time.Second

// asOwner lets the notifier see all orders.
var asOwner = machine.Requester{HasOwnerRole: true}

// Open returns a Notifier that resumes where the previous one stopped.
func Open(ctx context.Context, c Config) (*Notifier, error) {
	if c.Scope != nil {
		c.Store = scopedStore{c.Store, c.Scope.Labels}
	}

	n := &Notifier{Config: c, unreportedConditions: map[condition]*pendingEvent{}, quietByCause: map[cause]quietPeriod{}}
	if c.Election != nil {
		n.tryLeadAndLoad(ctx)
		return n, nil
	}
	return n, n.loadState(ctx)
}

// Run sends notifications until ctx ends.
func (n *Notifier) Run(ctx context.Context) {
	rounds := time.NewTicker(n.Policy.MinInterval())
	defer rounds.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-rounds.C:
		}

		n.retry.beginRound()
		n.holdBySubject = map[string]messageHold{}
		if n.reportDatabaseOutage(ctx) || !n.tryLeadAndLoad(ctx) {
			continue
		}

		if err := n.reportEvents(ctx); err != nil && ctx.Err() == nil {
			n.Log.Error("cannot read the store for notifications", "error", err.Error())
		}
		n.saveState()
	}
}

func (n *Notifier) reportEvents(ctx context.Context) error {
	if n.Scope != nil {
		defer n.forgetHarmlessSendError()
		return errors.Join(n.findNewFailingChecks(ctx), n.reportMachineProblems(ctx))
	}
	return errors.Join(n.queueExpiryWarnings(ctx), n.queueOverviewProblems(ctx), n.pollStuckAndPaused(ctx),
		n.findNewFailingChecks(ctx), n.reportMachineProblems(ctx), n.reportWaitingSessions(ctx), n.reportFailedOrders(ctx))
}

// machineRow returns the row of a machine, or nil if the machine was deleted.
func (n *Notifier) machineRow(ctx context.Context, id string) (*machine.Row, error) {
	row, err := n.Store.Machine(ctx, id)
	if _, gone := errors.AsType[*store.MachineDeletedError](err); gone || errors.Is(err, store.ErrNotFound) {
		return nil, nil
	}
	return row, err
}

// newMachineNotification returns a notification about a machine, or nil if the machine was deleted. The caller fills in the
// event.
func (n *Notifier) newMachineNotification(ctx context.Context, id string, s *pendingEvent) (*wire.Notification, error) {
	row, err := n.machineRow(ctx, id)
	if row == nil || err != nil {
		return nil, err
	}
	return &wire.Notification{Schema: wire.SchemaNotification, NoticedAt: wire.Time{Time: s.noticedAt}, PlaneURL: n.PlaneURL(),
		Machine: row.View(n.Policy, n.Store.Epoch(), time.Now())}, nil
}

// LastSendError returns the error from the last attempt to send a notification, or "" if that attempt succeeded. It
// is safe for concurrent use.
func (n *Notifier) LastSendError() string {
	if f := n.lastSendErr.Load(); f != nil {
		return *f
	}
	return ""
}
