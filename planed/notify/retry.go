package notify

import "time"

// The Notifier cannot ask whether the receiver is down or only rejects some messages, so one timer serves both cases:
//
//   - A new message is sent immediately. Messages that failed are retried together when the timer fires.
//   - Once two new messages in a row have failed, the receiver counts as down until it accepts one. Each delay then allows
//     one new message, and otherwise the retry that has waited longest.

const (
	// maxDelayRounds limits the timer, in rounds. A retry can take two more rounds to start, which makes two minutes.
	maxDelayRounds = 10
	// downAfter is how many new messages must fail in a row before the receiver counts as down.
	downAfter = 2
	// A message is dropped when it has failed for keepRounds (over eleven hours), and at least minAttempts times.
	keepRounds  = 4096
	minAttempts = 12
)

// delivery is the history of one message. It is not saved, so a restart treats every message as new.
type delivery struct {
	firstFailure time.Time
	lastFailure  int64 // the value of retryTimer.failures after it; 0 for a new message
	failures     int
}

func (d *delivery) isDropped(round time.Duration) bool {
	return d.failures >= minAttempts && time.Since(d.firstFailure) >= keepRounds*round
}

// retryTimer decides which messages may be sent.
type retryTimer struct {
	delay       time.Duration
	until       time.Time
	newFailures int  // of new messages, since the last success
	probed      bool // a new message has failed in this delay

	// Failures are numbered, and the following fields hold such numbers.
	failures    int64 // the latest
	beforeRound int64 // the latest when this round began
	released    int64 // the latest when the timer fired
	oldest      int64 // the oldest whose message is waiting in this round
	turn        int64 // the one whose message may be retried in this round, even if the receiver is down
}

func (t *retryTimer) beginRound() {
	t.beforeRound = t.failures
	t.turn = 0
	if !time.Now().Before(t.until) {
		t.released = t.failures
		if !t.probed {
			t.turn = t.oldest
		}
		t.probed = false
	}
	t.oldest = 0
}

// allows reports whether a message may be sent now, and notes that it is waiting.
func (t *retryTimer) allows(d *delivery) bool {
	isDown := t.newFailures >= downAfter
	if d.failures == 0 {
		return !isDown || !t.probed
	}
	if t.oldest == 0 || d.lastFailure < t.oldest {
		t.oldest = d.lastFailure
	}
	if isDown {
		return d.lastFailure == t.turn
	}
	return d.lastFailure <= t.released
}

func (t *retryTimer) failedInThisRound(d *delivery) bool { return d.lastFailure > t.beforeRound }

func (t *retryTimer) noteSuccess() {
	t.newFailures = 0
	t.delay = 0
}

func (t *retryTimer) noteFailure(d *delivery, round time.Duration) {
	now := time.Now()
	isNew := d.failures == 0
	hasFired := !now.Before(t.until)
	if hasFired || t.delay == 0 {
		t.delay = min(2*max(t.delay, round), maxDelayRounds*round)
	}
	if hasFired || !isNew { // the delay follows the last retry, so that retries that time out leave room for other messages
		t.until = now.Add(t.delay)
	}

	if isNew {
		d.firstFailure = now
		t.newFailures++
		t.probed = true
	}

	t.failures++
	d.lastFailure = t.failures
	d.failures++
}
