package cli

import (
	"strings"
	"testing"
)

func TestHelpLeadsToTheChoiceOfCommands(t *testing.T) {
	if page := help(t); !strings.Contains(page, "fleet help which") {
		t.Errorf("fleet help does not name the topic:\n%s", page)
	}
	if page := help(t, "which"); !strings.Contains(page, "\n  fleet exec ") {
		t.Errorf("the topic does not list fleet exec:\n%s", page)
	}
}

func TestHelpNamesTheNeighborOnOneLine(t *testing.T) {
	for name, line := range similarCommandNotes {
		if page := help(t, strings.Fields(name)...); !strings.Contains(page, "\n"+line+"\n") {
			t.Errorf("fleet help %s lacks the line %q:\n%s", name, line, page)
		}
	}
}
