// Migrates with the folder in the first argument, works, and reverts. The database is in PGHOST and its like.

use sqlx::migrate::Migrator;
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use sqlx::{query, query_as, query_scalar, Error};
use std::path::PathBuf;

async fn print_versions(pool: &PgPool) -> Result<(), Error> {
    let text = "SELECT version, success FROM _sqlx_migrations ORDER BY version";
    println!("{:?}", query_as::<_, (i64, bool)>(text).fetch_all(pool).await?);
    Ok(())
}

async fn deposit(pool: PgPool) -> Result<(), Error> {
    for _ in 0..25 {
        query("UPDATE accounts SET balance = balance + $1 WHERE id = $2").bind(1_i64).bind(1).execute(&pool).await?;
        let text = "UPDATE accounts SET balance = balance + 1 WHERE id = 1 RETURNING balance";
        query_scalar::<_, i64>(text).fetch_one(&pool).await?;
    }
    Ok(())
}

async fn work() -> Result<(), Error> {
    let pool = PgPoolOptions::new().max_connections(4).connect_with(PgConnectOptions::new()).await?;
    let migrator = Migrator::new(PathBuf::from(std::env::args().nth(1).unwrap())).await?;
    migrator.run(&pool).await?;
    migrator.run(&pool).await?;
    print_versions(&pool).await?;
    query("CREATE TABLE notes (id int PRIMARY KEY)").execute(&pool).await?;

    for task in [(); 4].map(|_| tokio::spawn(deposit(pool.clone()))) {
        task.await.unwrap()?;
    }
    let mut transaction = pool.begin().await?;
    let text = "UPDATE accounts SET tags = $1, photo = $2 WHERE owner = $3";
    query(text).bind(["a", "b,c"]).bind(vec![0_u8, 255]).bind("Zoë").execute(&mut *transaction).await?;
    transaction.commit().await?;
    for text in ["UPDATE accounts SET balance = -1", "UPDATE accounts SET owner = 'Ada' WHERE id = 2"] {
        let error = query(text).execute(&pool).await.unwrap_err();
        println!("{:?}", error.as_database_error().unwrap().kind());
    }
    type Account = (i32, String, i64, Option<Vec<String>>, Option<Vec<u8>>);
    println!("{:?}", query_as::<_, Account>("SELECT * FROM accounts ORDER BY id").fetch_all(&pool).await?);

    migrator.undo(&pool, 0).await?;
    print_versions(&pool).await
}

fn main() -> Result<(), Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work())
}
