// Stores a payment with a generated client, and prints the numbers that it reads back and the receipt.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, client := context.Background(), must(NewClientWithResponses(os.Args[1]))
	var cents, amount Value
	must(0, cents.FromValue1(1<<53-1))
	must(0, amount.FromValue1(1234567.89))
	payment := PutDocumentJSONRequestBody{"cents": cents, "amount": amount}
	put := must(client.PutDocumentWithResponse(ctx, "bank", "payments", "p1", nil, payment))
	if put.JSON201 == nil {
		log.Fatalf("%s", put.Body)
	}
	read := must(client.GetDocumentWithResponse(ctx, "bank", "payments", "p1", nil)).JSON200
	receipt := must(client.GetReceiptWithResponse(ctx, "bank", "payments", "p1", nil))
	must(0, json.NewEncoder(os.Stdout).Encode(map[string]any{
		"cents":   must(read.Data["cents"].AsValue1()),
		"amount":  must(read.Data["amount"].AsValue1()),
		"key":     receipt.JSON200.Key,
		"receipt": string(receipt.Body),
	}))
}
