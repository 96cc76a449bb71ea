package ssh

import (
	"context"
	"errors"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/askpass"
	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/sshlogin"
)

// ProxyPrompts says how the questions of a proxy command reach the user.
type ProxyPrompts struct {
	// Program is the path of a program that calls askpass.Main. If it is empty, questions are not relayed.
	Program string
	// Ask is nil if nobody can answer.
	Ask askpass.AskFunc
}

const (
	// proxyRefusalTTL is meant to outlast the command. The mux does not learn when a command ends.
	proxyRefusalTTL = 24 * time.Hour
	// maxQuestions is how many questions the servers of one proxy command can ask.
	maxQuestions = 16
)

// proxyLogin decides which of a proxy command's questions the user is asked during one dial.
//
// A wrong answer must count as one failed login for the whole command. From a server's first question until the dial
// ends, the login therefore holds the command's turn, and the questions of other logins wait. A repeated question means
// that the answer was rejected. After that, or after an unanswered question, the command avoids the bastion.
type proxyLogin struct {
	route       *Route
	closeSocket func() // closes the socket; nil without one

	askMu    sync.Mutex // held during a server's question; protects the next three fields
	endTurn  func()
	answered []askpass.Question
	failure  error

	mu            sync.Mutex
	openQuestions int // questions that wait for an answer
	lastAnswerAt  time.Time
	denied        bool // the proxy command printed that a login was refused
}

// forwardingPattern matches the part of an ssh command that names the target.
const forwardingPattern = `\s-[a-zA-Z]*W\s*\S+|\s(nc|ncat|netcat|socat)\s.*`

// bastionKey returns the same text for proxy commands that log in to the same bastion. A script can choose a different
// bastion for each host, so its bastion is recognized only by its question.
func bastionKey(command string) string {
	program, _, _ := strings.Cut(command, " ")
	if filepath.Base(program) == "ssh" {
		command = regexp.MustCompile(forwardingPattern).ReplaceAllString(command, "")
	}
	return "command " + command
}

func questionKey(q askpass.Question) string { return "question " + q.Prompt }

func (l *proxyLogin) bastionKey() string { return bastionKey(l.route.Chain.FirstHop().ProxyCommand) }

// checkRefused returns an error if the command has given up on the bastion or question with this key.
func (l *proxyLogin) checkRefused(key string) error {
	last := l.route.Refusals.find(key)
	if last == nil {
		return nil
	}
	return fault.New(last.Exit, last.Code, "%s", last.Msg).WithHint("%s", last.Hint)
}

// listen makes the target's proxy command, if any, send its questions to a socket in dir. The caller must call finish.
func (l *proxyLogin) listen(dir string, target *sdk.Target) (err error) {
	prompts := l.route.Prompts
	if target.Proxy.Command == "" || prompts.Program == "" || dir == "" {
		return nil
	}

	path := filepath.Join(dir, "q")
	target.Proxy.Environ = askpass.Environ(target.Proxy.Environ, prompts.Program, path, l.route.Chain.AskpassNeedsDisplay)
	if len(target.Jumps) > 0 && target.Jumps[0].ConnectTimeout == 0 && prompts.Ask != nil {
		target.Jumps[0].ConnectTimeout = handshakeTimeout // the transport cannot see that the user is typing
	}
	l.closeSocket, err = askpass.Serve(path, l.answer)
	return err
}

func (l *proxyLogin) answer(ctx context.Context, q askpass.Question) (answer askpass.Answer, err error) {
	l.addOpenQuestions(1)
	defer l.addOpenQuestions(-1)
	if !q.IsFromServer() {
		return l.askUser(ctx, q)
	}

	l.askMu.Lock()
	defer l.askMu.Unlock()
	if l.endTurn == nil && l.route.Prompts.Ask != nil {
		if l.endTurn, err = l.route.Refusals.takeTurn(ctx); err != nil {
			return nil, err
		}
	}

	if err := l.checkRefused(questionKey(q)); err != nil {
		l.failure = err
		return nil, err
	}
	if slices.Contains(l.answered, q) || len(l.answered) >= maxQuestions {
		return nil, l.fail(q, answerRejected)
	}

	answer, err = l.askUser(ctx, q)
	switch {
	case errors.Is(err, askpass.ErrNoUser) && q.AcceptsEmptyAnswer():
		answer = askpass.Answer{}
	case errors.Is(err, askpass.ErrNoUser):
		return nil, l.fail(q, "but fleet cannot prompt here; no answer was sent")
	case err != nil:
		return nil, l.fail(q, "but fleet got no answer; nothing was sent")
	}
	l.answered = append(l.answered, q)
	return answer, nil
}

const answerRejected = "and rejected the answer; fleet does not retry, to avoid locking your account"

func (l *proxyLogin) askUser(ctx context.Context, q askpass.Question) (askpass.Answer, error) {
	if l.route.Prompts.Ask == nil {
		return nil, askpass.ErrNoUser
	}
	return l.route.Prompts.Ask(ctx, q)
}

// fail records that the login ended at a question. The caller holds l.asking.
func (l *proxyLogin) fail(q askpass.Question, why string) error {
	l.failure = fault.New(fault.Unreachable, wire.CodeAuthFailed, "the bastion asked %q, %s", strings.TrimSpace(q.Prompt), why).
		WithHint("%s", controlMasterHint("BASTION"))
	l.route.Refusals.remember(questionKey(q), l.failure, proxyRefusalTTL)
	return l.failure
}

func (l *proxyLogin) addOpenQuestions(change int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.openQuestions += change
	l.lastAnswerAt = time.Now()
}

// timeLeft returns what remains of a time limit that starts again after each question. l can be nil.
func (l *proxyLogin) timeLeft(limit time.Duration) time.Duration {
	if l == nil {
		return 0
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.openQuestions > 0 {
		return limit
	}
	return time.Until(l.lastAnswerAt.Add(limit))
}

// scanOutput looks for a refusal in the proxy command's output, because a server need not repeat its question.
func (l *proxyLogin) scanOutput(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.denied = l.denied || strings.Contains(text, "Permission denied (") || strings.Contains(text, sshlogin.TooMany)
}

func (l *proxyLogin) wasDenied() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.denied
}

func (l *proxyLogin) stopListening() {
	if l.closeSocket != nil {
		l.closeSocket()
	}
}

// finish stops relaying questions. It returns the dial's error, or a better one if a question was the cause. l can be nil.
func (l *proxyLogin) finish(dialErr error) error {
	if l == nil {
		return dialErr
	}
	l.stopListening()

	l.askMu.Lock()
	defer l.askMu.Unlock()
	if l.endTurn != nil {
		defer l.endTurn()
	}
	if dialErr == nil { // a script may have fallen back to another bastion
		return nil
	}

	if l.failure == nil && len(l.answered) > 0 && l.wasDenied() {
		l.fail(l.answered[0], answerRejected)
	}
	if l.failure == nil {
		return dialErr
	}
	l.route.Refusals.remember(l.bastionKey(), l.failure, proxyRefusalTTL)
	return l.failure
}
