"""The three architectural patterns, as labels of commands and as interchangeable strategies of a component.

A component has one strategy per pattern. For each workspace the store keeps the desired state of each component:
{strategy, epoch, phase}. The reconciler of each participant makes the running strategy match it and
reports its status. A coordinator, which holds the role `switch:<component>`, switches the strategy step by step:

    steady     begin     -> draining   participants finish their work and stop
    draining   switch    -> verifying  all participants have stopped; they start the target strategy
    verifying  complete  -> steady     all participants run and have verified the target
    draining   give up   -> steady     participants start the former strategy again
    verifying  give up   -> rolling_back  participants stop the target
    rolling_back  undo   -> steady     all participants have stopped; they start the former strategy

Every step but `complete` raises the epoch, which fences participants that were paused. No two live participants run
different strategies. If the coordinator dies, another participant resumes the switchover.
"""
