package api

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/files"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/protocol/wire"
)

// fileRoutes returns a route for each method that the handler for files accepts, because no table lists them.
func fileRoutes(t *testing.T) (routes []route) {
	home := t.TempDir()
	tree, err := files.Confine(home)
	if err != nil {
		t.Fatal(err)
	}
	defer tree.Close()

	s := &Server{Files: &files.Files{Tree: tree, Home: home}, Sessions: new(session.Manager)}
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"} {
		err := s.serveFiles(httptest.NewRecorder(), httptest.NewRequest(method, wire.PathFiles+"missing%2Ffile", nil))
		if status, _ := errorResponse(err); status != http.StatusMethodNotAllowed {
			routes = append(routes, route{method: method, path: wire.PathFiles + "{path}", requiredToken: anyToken})
		}
	}
	return routes
}

// documentedRoutes returns "METHOD PATH TOKEN" for each route in the manual's table for a socket.
func documentedRoutes(t *testing.T, socket string) (routes []string) {
	page, err := os.ReadFile("../../docs/reference/agent-api.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Routes of "+socket+"\n")
	section, _, _ = strings.Cut(section, "\n## ")

	for _, row := range regexp.MustCompile("(?m)^[|] `([^|]+)` [|] ([a-z]+) ").FindAllStringSubmatch(section, -1) {
		for route := range strings.SplitSeq(row[1], "`, `") {
			routes = append(routes, route+" "+row[2])
		}
	}
	return routes
}

func TestManualListsEveryRoute(t *testing.T) {
	tokens := map[requiredToken]string{fullToken: "full", anyToken: "any", noToken: "none"}
	sockets := map[string][]route{"agent.sock": append(fileRoutes(t), agentRoutes...), "mint.sock": mintRoutes}

	for socket, routes := range sockets {
		t.Run(socket, func(t *testing.T) {
			var want []string
			for _, r := range routes {
				want = append(want, r.method+" "+r.path+" "+tokens[r.requiredToken])
			}
			got := documentedRoutes(t, socket)

			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("the manual lists\n%s\n\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		})
	}
}
