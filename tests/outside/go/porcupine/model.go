// What the HTTP API promises for one document, as a sequential specification.

package main

import "github.com/anishathalye/porcupine"

const unwritten = -1

type state struct {
	data    content
	version int
	ended   bool
}

// A step tells whether an operation can have had its outcome in a state, and returns the next state.
type step func(state, *operation) (bool, state)

func model(next step) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{version: unwritten} },
		Step: func(before, input, _ any) (bool, any) {
			s, op := before.(state), input.(*operation)
			if s.ended || op.Kind == "end" {
				return true, state{ended: true}
			}
			return next(s, op)
		},
	}
}

// registerStep is the textbook's register with compare-and-set, in which a delete writes "nothing".
func registerStep(s state, op *operation) (bool, state) {
	switch {
	case op.Kind == "get":
		return op.Data == s.data, s
	case op.Outcome == "refused":
		return true, s
	default:
		return op.Over == "" || op.Over == s.data, state{data: op.Data}
	}
}

// documentStep also checks versions, the reasons for refusals, and the results of repeated inserts.
func documentStep(operations []*operation) step {
	answered := map[int]content{}
	for _, op := range operations {
		if op.Outcome == "ok" {
			answered[versionOf(op)] = op.Data
		}
	}
	return func(s state, op *operation) (bool, state) {
		next := state{data: op.Data, version: s.version + 1}
		switch {
		case op.Kind == "get":
			return op.Data == s.data && versionOf(op) == s.version, s
		case op.Outcome == "refused":
			return mayRefuse(s, op), s
		case op.Outcome == "unknown":
			// The second condition only shortens the search: the answer that shows other content would fail.
			data, isAnswered := answered[next.version]
			return meetsCondition(s, op) && (!isAnswered || data == op.Data), next
		case isRepeated(s, op):
			return versionOf(op) == s.version, s
		default:
			return meetsCondition(s, op) && versionOf(op) == next.version, next
		}
	}
}

func versionOf(op *operation) int {
	if op.Version == nil {
		return unwritten
	}
	return *op.Version
}

func isInsert(op *operation) bool { return op.Kind == "insert" || op.Kind == "repeat" }

// isRepeated tells whether the same request was applied before. Only inserts write to an insert's document.
func isRepeated(s state, op *operation) bool { return isInsert(op) && s.data == op.Data }

// meetsCondition compares contents, which are unique, because the history lacks the version of If-Match.
func meetsCondition(s state, op *operation) bool {
	switch {
	case op.Kind == "delete":
		return s.data != ""
	case isInsert(op):
		return s.data == ""
	default:
		return op.Over == "" || op.Over == s.data
	}
}

func mayRefuse(s state, op *operation) bool {
	switch op.Error {
	case "not-found":
		return !meetsCondition(s, op) && s.version == unwritten
	case "gone":
		return !meetsCondition(s, op) && s.version != unwritten && s.data == ""
	case "version-mismatch":
		return !meetsCondition(s, op) && !isRepeated(s, op)
	default:
		return true // No node took the request, so the refusal says nothing about the document.
	}
}
