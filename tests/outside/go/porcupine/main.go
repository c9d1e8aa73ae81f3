// Command porcupine checks a history.jsonl of `make chaos` with github.com/anishathalye/porcupine.
//
// It prints a JSON object with the verdict on each document: Ok, Illegal, or Unknown if the time ran out.
// It exits with 1 unless all are Ok. It leaves out transactions, loads and reads of the past.
package main

import (
	"encoding/json"
	"flag"
	"io"
	"log"
	"math"
	"os"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation is a line of the history (chaos/history.py).
type operation struct {
	Kind, Outcome, Error string
	Table, Key           string
	Invoked              int64 `json:"invoked_ns"`
	Completed            int64 `json:"completed_ns"`
	Version              *int
	Data, Over           content
	Writes               []write
}

// A content is a document's JSON text with sorted members, or empty for no document.
type content string

func (c *content) UnmarshalJSON(text []byte) error {
	var members map[string]any
	if err := json.Unmarshal(text, &members); err != nil || members == nil {
		return err
	}
	sorted, err := json.Marshal(members)
	*c = content(sorted)
	return err
}

type write struct {
	table, key string
	data       content
	version    *int
}

func (w *write) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&w.table, &w.key, &w.data, &w.version})
}

// read returns the operations by document. A write's content and version move to Data and Version.
func read(file io.Reader) map[string][]*operation {
	documents, excluded := map[string][]*operation{}, map[string]bool{}
	for lines := json.NewDecoder(file); ; {
		op := new(operation)
		if err := lines.Decode(op); err == io.EOF {
			break
		} else if err != nil {
			log.Fatal(err)
		}
		switch op.Kind {
		case "put", "delete", "insert", "repeat":
			only := op.Writes[0]
			op.Table, op.Key, op.Data, op.Version = only.table, only.key, only.data, only.version
			fallthrough
		case "get":
			name := op.Table + "/" + op.Key
			documents[name] = append(documents[name], op)
		case "transfer", "append", "bulk":
			for _, each := range op.Writes {
				excluded[each.table+"/"+each.key] = true
			}
		case "as of", "history":
		default:
			log.Fatalf("the model has no operation %q", op.Kind)
		}
	}
	for name := range excluded {
		delete(documents, name)
	}
	return documents
}

// timed gives each operation its interval. A write with an unknown outcome never returns, so it may take
// effect at any later time. It has no effect after the operation "end", which follows all answers.
func timed(operations []*operation) []porcupine.Operation {
	history := []porcupine.Operation{
		{Input: &operation{Kind: "end"}, Call: math.MaxInt64 - 1, Return: math.MaxInt64 - 1},
	}
	for _, op := range operations {
		returned := op.Completed
		if op.Kind == "get" && op.Outcome != "ok" {
			continue
		} else if op.Outcome == "unknown" {
			returned = math.MaxInt64
		}
		history = append(history, porcupine.Operation{Input: op, Call: op.Invoked, Return: returned})
	}
	return history
}

func main() {
	plain := flag.Bool("plain", false, "model a plain register: ignore versions and refusals")
	only := flag.String("only", "", "check only documents whose names contain this text")
	timeout := flag.Duration("timeout", 2*time.Minute, "the time limit for each document")
	flag.Parse()
	file, err := os.Open(flag.Arg(0))
	if err != nil {
		log.Fatal(err)
	}
	verdicts, status := map[string]porcupine.CheckResult{}, 0
	for name, operations := range read(file) {
		if !strings.Contains(name, *only) {
			continue
		}
		step := documentStep(operations)
		if *plain {
			step = registerStep
		}
		verdicts[name] = porcupine.CheckOperationsTimeout(model(step), timed(operations), *timeout)
		if verdicts[name] != porcupine.Ok {
			status = 1
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
	os.Exit(status)
}
