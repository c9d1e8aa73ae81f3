// Inserts 200 rows in two batches, and prints their counts.
package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v4"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	ctx := context.Background()
	connection, err := pgx.Connect(ctx, "")
	must(err)
	for first := 0; first < 200; first += 100 {
		batch, count := &pgx.Batch{}, int64(0)
		for n := 0; n < 100; n++ {
			batch.Queue("INSERT INTO t VALUES ($1, $2)", first+n, "x")
		}
		results := connection.SendBatch(ctx, batch)
		for n := 0; n < 100; n++ {
			tag, err := results.Exec()
			must(err)
			count += tag.RowsAffected()
		}
		must(results.Close())
		fmt.Println(count)
	}
}
