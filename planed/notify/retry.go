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
	// downAfterFailures is how many new messages must fail in a row before the receiver counts as down.
	downAfterFailures = 2
	// A message is dropped when it has failed for dropAfterRounds (over eleven hours), and at least minAttempts times.
	dropAfterRounds = 4096
	minAttempts     = 12
)

// deliveryHistory is the history of one message. It is not saved, so a restart treats every message as new.
type deliveryHistory struct {
	firstFailureAt    time.Time
	lastFailureNumber int64 // the value of retryTimer.lastFailureNumber after it; 0 for a new message
	failures          int
}

func (d *deliveryHistory) shouldDrop(round time.Duration) bool {
	return d.failures >= minAttempts && time.Since(d.firstFailureAt) >= dropAfterRounds*round
}

// retryTimer decides which messages may be sent.
type retryTimer struct {
	delay              time.Duration
	retryAt            time.Time
	newMessageFailures int  // of new messages, since the last success
	newMessageFailed   bool // a new message has failed in this delay

	// Failures are numbered, and the following fields hold such numbers.
	lastFailureNumber    int64 // the latest
	failuresAtRoundStart int64 // the latest when this round began
	failuresAtLastFire   int64 // the latest when the timer fired
	oldestWaitingFailure int64 // the oldest whose message is waiting in this round
	failureToRetry       int64 // the one whose message may be retried in this round, even if the receiver is down
}

func (t *retryTimer) beginRound() {
	t.failuresAtRoundStart = t.lastFailureNumber
	t.failureToRetry = 0
	if !time.Now().Before(t.retryAt) {
		t.failuresAtLastFire = t.lastFailureNumber
		if !t.newMessageFailed {
			t.failureToRetry = t.oldestWaitingFailure
		}
		t.newMessageFailed = false
	}
	t.oldestWaitingFailure = 0
}

// allowSend reports whether a message may be sent now, and notes that it is waiting.
func (t *retryTimer) allowSend(d *deliveryHistory) bool {
	isDown := t.newMessageFailures >= downAfterFailures
	if d.failures == 0 {
		return !isDown || !t.newMessageFailed
	}
	if t.oldestWaitingFailure == 0 || d.lastFailureNumber < t.oldestWaitingFailure {
		t.oldestWaitingFailure = d.lastFailureNumber
	}
	if isDown {
		return d.lastFailureNumber == t.failureToRetry
	}
	return d.lastFailureNumber <= t.failuresAtLastFire
}

func (t *retryTimer) failedInThisRound(d *deliveryHistory) bool {
	return d.lastFailureNumber > t.failuresAtRoundStart
}

func (t *retryTimer) recordSuccess() {
	t.newMessageFailures = 0
	t.delay = 0
}

func (t *retryTimer) recordFailure(d *deliveryHistory, round time.Duration) {
	now := time.Now()
	isNew := d.failures == 0
	hasFired := !now.Before(t.retryAt)
	if hasFired || t.delay == 0 {
		t.delay = min(2*max(t.delay, round), maxDelayRounds*round)
	}
	if hasFired || !isNew { // the delay follows the last retry, so that retries that time out leave room for other messages
		t.retryAt = now.Add(t.delay)
	}

	if isNew {
		d.firstFailureAt = now
		t.newMessageFailures++
		t.newMessageFailed = true
	}

	t.lastFailureNumber++
	d.lastFailureNumber = t.lastFailureNumber
	d.failures++
}
