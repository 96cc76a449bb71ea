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
	// AskpassProgram is the path of a program that calls askpass.Main. If it is empty, questions are not relayed.
	AskpassProgram string
	// Ask is nil if nobody can answer.
	Ask askpass.AskFunc
}

const (
	// proxyRefusalTTL is meant to outlast the command. The mux does not learn when a command ends.
	proxyRefusalTTL = 24 * time.Hour
	// maxQuestions is how many questions the servers of one proxy command can ask.
	maxQuestions = 16
)

// proxyPromptRelay decides which of a proxy command's questions the user is asked during one dial.
//
// A wrong answer must count as one failed login for the whole command. From a server's first question until the dial
// ends, the login therefore holds the command's turn, and the questions of other logins wait. A repeated question means
// that the answer was rejected. After that, or after an unanswered question, the command avoids the bastion.
type proxyPromptRelay struct {
	route              *Route
	closeAskpassSocket func() // closes the socket; nil without one

	askMu             sync.Mutex // held during a server's question; protects the next three fields
	endPromptTurn     func()
	answeredQuestions []askpass.Question
	questionErr       error

	mu                  sync.Mutex
	openQuestions       int // questions that wait for an answer
	lastAnswerAt        time.Time
	sawPermissionDenied bool // the proxy command printed that a login was refused
}

// forwardingPattern matches the part of an ssh command that names the target.
const forwardingPattern = `\s-[a-zA-Z]*W\s*\S+|\s(nc|ncat|netcat|socat)\s.*`

// bastionRefusalKey returns the same text for proxy commands that log in to the same bastion. A script can choose a different
// bastion for each host, so its bastion is recognized only by its question.
func bastionRefusalKey(command string) string {
	program, _, _ := strings.Cut(command, " ")
	if filepath.Base(program) == "ssh" {
		command = regexp.MustCompile(forwardingPattern).ReplaceAllString(command, "")
	}
	return "command " + command
}

func questionRefusalKey(q askpass.Question) string { return "question " + q.Prompt }

func (r *proxyPromptRelay) bastionRefusalKey() string {
	return bastionRefusalKey(r.route.Chain.FirstHop().ProxyCommand)
}

// cachedRefusalError returns an error if the command has given up on the bastion or question with this key.
func (r *proxyPromptRelay) cachedRefusalError(key string) error {
	last := r.route.LoginRefusals.find(key)
	if last == nil {
		return nil
	}
	return fault.New(last.ExitStatus, last.Code, "%s", last.Msg).WithHint("%s", last.Hint)
}

// startAskpassServer makes the target's proxy command, if any, send its questions to a socket in dir. The caller must call finish.
func (r *proxyPromptRelay) startAskpassServer(dir string, target *sdk.Target) (err error) {
	prompts := r.route.ProxyPrompts
	if target.Proxy.Command == "" || prompts.AskpassProgram == "" || dir == "" {
		return nil
	}

	path := filepath.Join(dir, "q")
	target.Proxy.Environ = askpass.ProxyEnviron(target.Proxy.Environ, prompts.AskpassProgram, path, r.route.Chain.AskpassNeedsDisplay)
	if len(target.Jumps) > 0 && target.Jumps[0].ConnectTimeout == 0 && prompts.Ask != nil {
		target.Jumps[0].ConnectTimeout = authTimeout // the transport cannot see that the user is typing
	}
	r.closeAskpassSocket, err = askpass.Serve(path, r.answerQuestion)
	return err
}

func (r *proxyPromptRelay) answerQuestion(ctx context.Context, q askpass.Question) (answer askpass.Answer, err error) {
	r.addOpenQuestions(1)
	defer r.addOpenQuestions(-1)
	if !q.IsFromServer() {
		return r.askUser(ctx, q)
	}

	r.askMu.Lock()
	defer r.askMu.Unlock()
	if r.endPromptTurn == nil && r.route.ProxyPrompts.Ask != nil {
		if r.endPromptTurn, err = r.route.LoginRefusals.awaitPromptTurn(ctx); err != nil {
			return nil, err
		}
	}

	if err := r.cachedRefusalError(questionRefusalKey(q)); err != nil {
		r.questionErr = err
		return nil, err
	}
	if slices.Contains(r.answeredQuestions, q) || len(r.answeredQuestions) >= maxQuestions {
		return nil, r.failLoginAtQuestion(q, answerRejectedText)
	}

	answer, err = r.askUser(ctx, q)
	switch {
	case errors.Is(err, askpass.ErrNoUser) && q.AcceptsEmptyAnswer():
		answer = askpass.Answer{}
	case errors.Is(err, askpass.ErrNoUser):
		return nil, r.failLoginAtQuestion(q, "but fleet cannot prompt here; no answer was sent")
	case err != nil:
		return nil, r.failLoginAtQuestion(q, "but fleet got no answer; nothing was sent")
	}
	r.answeredQuestions = append(r.answeredQuestions, q)
	return answer, nil
}

const answerRejectedText = "and rejected the answer; fleet does not retry, to avoid locking your account"

func (r *proxyPromptRelay) askUser(ctx context.Context, q askpass.Question) (askpass.Answer, error) {
	if r.route.ProxyPrompts.Ask == nil {
		return nil, askpass.ErrNoUser
	}
	return r.route.ProxyPrompts.Ask(ctx, q)
}

// failLoginAtQuestion records that the login ended at a question. The caller holds r.askMu.
func (r *proxyPromptRelay) failLoginAtQuestion(q askpass.Question, why string) error {
	r.questionErr = fault.New(fault.Unreachable, wire.CodeAuthFailed, "the bastion asked %q, %s", strings.TrimSpace(q.Prompt), why).
		WithHint("%s", controlMasterHint("BASTION"))
	r.route.LoginRefusals.remember(questionRefusalKey(q), r.questionErr, proxyRefusalTTL)
	return r.questionErr
}

func (r *proxyPromptRelay) addOpenQuestions(change int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.openQuestions += change
	r.lastAnswerAt = time.Now()
}

// timeLeftAfterPrompts returns what remains of a time limit that starts again after each question. r can be nil.
func (r *proxyPromptRelay) timeLeftAfterPrompts(limit time.Duration) time.Duration {
	if r == nil {
		return 0
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.openQuestions > 0 {
		return limit
	}
	return time.Until(r.lastAnswerAt.Add(limit))
}

// scanForDenial looks for a refusal in the proxy command's output, because a server need not repeat its question.
func (r *proxyPromptRelay) scanForDenial(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sawPermissionDenied = r.sawPermissionDenied || strings.Contains(text, "Permission denied (") || strings.Contains(text, sshlogin.TooMany)
}

func (r *proxyPromptRelay) wasDenied() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sawPermissionDenied
}

func (r *proxyPromptRelay) stopAskpassServer() {
	if r.closeAskpassSocket != nil {
		r.closeAskpassSocket()
	}
}

// finish stops relaying questions. It returns the dial's error, or a better one if a question was the cause. r can be nil.
func (r *proxyPromptRelay) finish(dialErr error) error {
	if r == nil {
		return dialErr
	}
	r.stopAskpassServer()

	r.askMu.Lock()
	defer r.askMu.Unlock()
	if r.endPromptTurn != nil {
		defer r.endPromptTurn()
	}
	if dialErr == nil { // a script may have fallen back to another bastion
		return nil
	}

	if r.questionErr == nil && len(r.answeredQuestions) > 0 && r.wasDenied() {
		r.failLoginAtQuestion(r.answeredQuestions[0], answerRejectedText)
	}
	if r.questionErr == nil {
		return dialErr
	}
	r.route.LoginRefusals.remember(r.bastionRefusalKey(), r.questionErr, proxyRefusalTTL)
	return r.questionErr
}
