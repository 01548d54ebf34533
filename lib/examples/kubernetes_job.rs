//! A job that runs in one pod at a time, under a Kubernetes Lease. `POD_NAME` is the name of the owner.

use everlock::lease::{Lease, LeaseOptions, kubernetes::KubernetesLeases};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let leases = KubernetesLeases::infer().await?; // from the kubeconfig or the pod
    let pod = std::env::var("POD_NAME")?;
    let lease = leases.lease(LeaseOptions::builder("report", pod).build()?)?;

    let Some(token) = lease.acquire_with_token().await? else {
        println!("another pod has the lease");
        return Ok(());
    };
    println!("working with token {token}");
    lease.release().await?; // after `main`, no task is left to release it
    Ok(())
}
