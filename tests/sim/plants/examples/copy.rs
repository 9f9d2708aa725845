//! Writes the copy with the planted faults, and prints the folder of its simulator.

fn main() -> std::io::Result<()> {
    println!("{}", plants::write_copy()?.display());
    Ok(())
}
