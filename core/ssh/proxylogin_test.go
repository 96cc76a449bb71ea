package ssh

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/ssh/askpass"
	"fleet.example/fleet/core/ssh/sshconfig"
)

func TestProxyCommandsOfOneBastion(t *testing.T) {
	for _, tt := range []struct {
		name, a, b string
		want       bool
	}{
		{"-W", "ssh -W a:22 gate", "ssh -W b:22 gate", true},
		{"joined flags", "/usr/bin/ssh gate -qW[a]:22", "/usr/bin/ssh gate -qW[b]:22", true},
		{"nc", "ssh gate nc a 22", "ssh gate nc b 22", true},
		{"two bastions", "ssh -W a:22 gate-a", "ssh -W b:22 gate-b", false},
		{"script", "pick-gate a", "pick-gate b", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := bastionRefusalKey(tt.a) == bastionRefusalKey(tt.b); got != tt.want {
				t.Errorf("same bastion: got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestScriptPressesEnterOnlyOnRequest(t *testing.T) { // R32
	for _, tt := range []struct {
		name, prompt string
		want         bool
	}{
		{"notice", "(dana@gate) Press Enter to continue: ", true},
		{"second sentence", "Approve the request. Hit <Return> when done", true},
		{"code or push", "Enter a code, or press ENTER for a push: ", true},
		{"blank", "Code (leave blank for a push): ", true},
		{"code", "(dana@gate) Enter code: ", false},
		{"code and Enter", "Type your code and press Enter to continue: ", false},
		{"password", "dana@gate's password: ", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			login, q := &proxyPromptRelay{route: &Route{}}, askpass.Question{Prompt: tt.prompt}
			if _, err := login.answerQuestion(t.Context(), q); (err == nil) != tt.want {
				t.Errorf("got error %v, want answered = %v", err, tt.want)
			}
			if _, err := login.answerQuestion(t.Context(), q); err == nil {
				t.Error("the repeated question was answered")
			}
		})
	}
}

func TestSecondProxyLoginWaitsForOutcomeOfFirst(t *testing.T) { // R32
	code := askpass.Question{Prompt: "(dana@gate) Code: "}
	for _, tt := range []struct {
		name     string
		repeats  bool
		output   string
		dialErr  error
		wantAsks int
	}{
		{"accepted", false, "", nil, 2},
		{"target is down", false, "channel 0: open failed", io.EOF, 2},
		{"asked again", true, "", io.EOF, 1},
		{"denied", false, "dana@gate: Permission denied (password).", io.EOF, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				asks := 0
				route := &Route{LoginRefusals: new(RefusalCache).ForCommand("command"), Chain: &sshconfig.Chain{Target: &sshconfig.Config{ProxyCommand: "ssh gate"}}}
				route.ProxyPrompts.Ask = func(context.Context, askpass.Question) (askpass.Answer, error) {
					asks++
					return nil, nil
				}

				first, second := &proxyPromptRelay{route: route}, &proxyPromptRelay{route: route}
				first.answerQuestion(t.Context(), code)
				go second.answerQuestion(t.Context(), code)
				time.Sleep(2 * dialTimeout)
				if second.timeLeftAfterPrompts(dialTimeout) != dialTimeout {
					t.Error("the time limit runs while the question waits")
				}

				if tt.repeats {
					first.answerQuestion(t.Context(), code)
				}
				first.scanForDenial(tt.output)
				first.finish(tt.dialErr)
				synctest.Wait()

				avoided := second.cachedRefusalError(second.bastionRefusalKey()) != nil
				if asks != tt.wantAsks || avoided != (tt.wantAsks == 1) {
					t.Errorf("got %d questions and avoided = %v, want %d questions", asks, avoided, tt.wantAsks)
				}
			})
		})
	}
}
